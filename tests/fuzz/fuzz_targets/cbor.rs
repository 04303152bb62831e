#![no_main]

#[path = "support/command.rs"]
mod command;

use blixard_rpc::{
    Json, Message,
    codec::Codec,
    internal::{Recipient, read_stored, write_stored},
    message,
};
use bytes::BytesMut;
use command::Command;

#[message]
#[derive(Debug)]
struct Typed {
    #[convert(serde)]
    command: Command,
}

/// Has the encoding of [`Typed`].
#[message]
struct Raw {
    command: (Vec<u8>,),
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let command = (data.to_vec(),);
    if let Some(value) = convert::<Typed>(&Raw { command }) {
        // NaN is equal to itself only as text.
        let back = convert::<Typed>(&value).expect("equal types agree");
        assert_eq!(format!("{back:?}"), format!("{value:?}"));
    }
    convert::<Json<Command>>(&data.to_vec());
    if let Ok(value) = read_stored::<Command>(data) {
        let back = write_stored(&value, &mut Vec::new()).unwrap();
        assert_eq!(format!("{back:?}"), format!("{value:?}"));
    }
});

/// Returns what a handler gets. A caller, and a program outside of a call, accept at least as much.
fn convert<T: Message>(message: &impl Message) -> Option<T> {
    let mut bytes = BytesMut::new();
    message.encode(Codec::Protobuf, &mut bytes).unwrap();
    let bytes = bytes.freeze();
    let [program, caller, handler] = [Recipient::Program, Recipient::Caller, Recipient::Handler]
        .map(|it| it.decodes(|| T::decode(Codec::Protobuf, bytes.clone()).ok()));
    assert!(handler.is_none() || caller.is_some());
    assert!(caller.is_none() || program.is_some());
    handler
}
