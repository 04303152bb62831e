#![no_main]

#[path = "support/messages.rs"]
mod messages;

use blixard_fuzz::checks::message_postcard;
use blixard_rpc::codec::Codec;

libfuzzer_sys::fuzz_target!(|data: &[u8]| messages::check(Codec::Postcard, data, message_postcard));
