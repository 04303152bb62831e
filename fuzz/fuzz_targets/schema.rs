//! Reads a schema, and generates its code. After an even byte the input is a `.proto` file, and
//! otherwise a file descriptor, as a server sends it through reflection.

#![no_main]

mod support;

use std::{fs, panic};

use blixard_rpc::transcode::{Transcoder, decode_file, prost_reflect::DescriptorPool};
use blixard_rpc_build::{Builder, SchemaFile, Sources};
use prost::{Message as _, encoding};

libfuzzer_sys::fuzz_target!(
    // The builder turns panics of prost into errors. Without the hook, only uncaught panics abort.
    init: drop(panic::take_hook()),
    |data: &[u8]| check(data)
);

fn check(data: &[u8]) {
    let [kind, input @ ..] = data else { return };
    let files = if kind % 2 == 0 {
        let sources = Sources(vec![support::folder().into()]);
        let Ok(files) = sources.parse([support::file("input.proto", input)]) else {
            return;
        };
        files
    } else {
        transcode(input);
        let Ok(file) = SchemaFile::decode(input) else {
            return;
        };
        assert_eq!(file.rename(|_| {}).unwrap().proto().name, file.proto().name);
        vec![file]
    };
    let mut set = Vec::new();
    for file in files {
        encoding::bytes::encode(1, &file.into_encoded(), &mut set);
    }
    let out = support::folder().join("out");
    let _ = Builder::new().out_dir(&out).compile_descriptors(&set);
    let _ = fs::remove_dir_all(out);
}

fn transcode(descriptor: &[u8]) {
    let Ok(file) = decode_file(descriptor) else {
        return;
    };
    let lowered = file.encode_to_vec();
    assert_eq!(decode_file(&lowered).unwrap().encode_to_vec(), lowered);
    let mut pool = DescriptorPool::new();
    if pool.add_file_descriptor_proto(file).is_err() {
        return;
    }
    for message in pool.all_messages() {
        let transcoder = Transcoder::new(message).emit_defaults(true);
        // No field, a number, a group, and an empty value with a length.
        for encoded in [&b""[..], b"\x08\x01", b"\x13\x14", b"\x1a\x00"] {
            if let Ok(json) = transcoder.to_json(encoded.into()) {
                let _ = transcoder.to_protobuf(json.as_bytes());
            }
        }
    }
}
