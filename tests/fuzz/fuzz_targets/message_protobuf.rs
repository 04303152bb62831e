#![no_main]

#[path = "support/messages.rs"]
mod messages;

use blixard_fuzz::checks::message_protobuf;
use blixard_rpc::codec::Codec;

libfuzzer_sys::fuzz_target!(|data: &[u8]| messages::check(Codec::Protobuf, data, message_protobuf));
