//! Converts an input as JSON and as protobuf. The first byte selects the options. Accepted JSON must
//! give a valid message, whose JSON survives a round trip.

#![no_main]

use std::sync::LazyLock;

use blixard_rpc::{
    Code,
    transcode::{
        Transcoder,
        prost_reflect::{DescriptorPool, MessageDescriptor},
    },
};
use bytes::Bytes;
use serde_json::Value;

libfuzzer_sys::fuzz_target!(|data: &[u8]| check(data));

fn check(data: &[u8]) {
    let [options, input @ ..] = data else { return };
    let transcoder = Transcoder::new(ALL.clone())
        .ignore_unknown(options & 1 != 0)
        .emit_defaults(options & 2 != 0)
        .expand_cbor(options & 4 != 0);
    if let Ok(json) = transcoder.to_json(Bytes::copy_from_slice(input)) {
        serde_json::from_str::<serde::de::IgnoredAny>(&json).expect("the output is JSON");
    }
    let Ok(message) = transcoder.to_protobuf(input) else {
        return;
    };
    // JSON and protobuf reach their limits of depth at different values.
    let may_be_deep = input.iter().filter(|it| b"[{".contains(it)).count() > 30;
    let json = match transcoder.to_json(message) {
        Err(status) if may_be_deep || status.code() == Code::ResourceExhausted => return,
        json => json.expect("an accepted message has a JSON form"),
    };
    let again = transcoder.to_protobuf(json.as_bytes());
    let again = match again.and_then(|message| transcoder.to_json(message)) {
        Err(_) if may_be_deep => return,
        again => again.expect(&json),
    };
    // Maps have no order.
    assert_eq!(again.parse::<Value>().ok(), json.parse().ok());
}

static ALL: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let files = protox::compile(["all.proto"], [env!("CARGO_MANIFEST_DIR")]).unwrap();
    let pool = DescriptorPool::from_file_descriptor_set(files).unwrap();
    pool.get_message_by_name("fuzz.v1.All").unwrap()
});
