//! Runs generated messages. The expected bytes come from `protoc --encode`.

use prost::Message;

use self::sample::{
    Closed, Defaults, Inherited, Login, Size,
    inherited::{Choice, Nested},
    login::{Card, Proof},
};
use crate::{PROTOC, Project};

#[allow(
    dead_code,
    unnameable_types,
    unreachable_pub,
    unused_qualifications,
    clippy::use_self,
    reason = "generated code"
)]
mod sample {
    include!("proto/sample.rs");
}

#[test]
fn the_tested_code_is_current() {
    let project = Project::new();
    project.builder().compile_descriptors(PROTOC).unwrap();
    assert!(
        project
            .code("sample")
            .lines()
            .eq(include_str!("proto/sample.rs").lines()),
        "copy sample.rs from {:?}",
        project.0
    );
}

fn check<M: Message + Default + PartialEq>(message: M, bytes: &[u8]) {
    assert_eq!(message.encode_to_vec(), bytes);
    assert!(M::decode(bytes).unwrap() == message);
}

#[test]
fn fields_have_the_features_of_their_edition() {
    let empty = Defaults::default();
    assert_eq!(
        (empty.explicit(), empty.open(), empty.closed()),
        (6, Size::Large, Closed::Five)
    );
    let message = Defaults {
        explicit: Some(0),
        implicit: 0,
        needed: 0,
        packed: vec![1, 2],
        expanded: vec![1, 2],
        open: Some(7),
        closed: None,
        delimited: Some(empty.into()),
    };
    check(
        message,
        b"\x08\x00\x18\x00\x22\x02\x01\x02\x28\x01\x28\x02\x30\x07\x43\x18\x00\x44",
    );
}

#[test]
fn fields_inherit_the_features_of_their_file() {
    let nested = |implicit| Nested {
        implicit,
        outer: None,
    };
    let again = Inherited {
        choice: Some(Choice::Number(0)),
        ..Inherited::default()
    };
    let message = Inherited {
        explicit: Some(0),
        expanded: vec![1, 2],
        packed: vec![1, 2],
        delimited: Some(nested(0).into()),
        prefixed: Some(nested(0)),
        list: vec![nested(0)],
        entries: [(1, nested(1))].into(),
        choice: Some(Choice::Again(again.into())),
    };
    let bytes = b"\x08\x00\x10\x01\x10\x02\x1a\x02\x01\x02\x23\x24\x2a\x00\x33\x34\
                  \x3a\x06\x08\x01\x12\x02\x08\x01\x4b\x40\x00\x4c";
    check(message, bytes);
}

#[test]
fn debug_hides_only_the_redacted_fields() {
    let card = Card {
        pin: vec![1],
        bank: "B".into(),
    };
    let login = Login {
        r#type: "secret".into(),
        keys: [("secret".into(), "secret".into())].into(),
        cards: [(1, card)].into(),
        size: 1,
        wish: Some(0),
        sizes: vec![1, 7],
        by_year: [(2, 1)].into(),
        proof: Some(Proof::Token("secret".into())),
    };
    assert_eq!(
        format!("{login:?}"),
        "Login { r#type: [REDACTED], keys: [REDACTED], \
         cards: {1: Card { pin: [REDACTED], bank: \"B\" }}, size: Large, wish: Some(Any), \
         sizes: [Large, 7], by_year: {2: Large}, proof: Some(Token([REDACTED])) }"
    );
    assert_eq!(format!("{:?}", Proof::Guess(1)), "Guess(Large)");
}

#[test]
fn sources_are_redacted_unless_the_program_implements_debug() {
    let project = Project::new();
    for source in [
        "syntax = 'proto3'; message M { optional string a = 1 [debug_redact = true]; }",
        "syntax = 'proto3'; message M { repeated M fooBar = 1 [debug_redact = true]; }",
        "message M { optional group G = 1 [debug_redact = true] {} }",
        "message M { message O {} oneof o { M self = 1 [debug_redact = true]; } }",
    ] {
        project.import("a.proto", source).unwrap();
        assert_eq!(project.code("_").matches("REDACTED").count(), 1, "{source}");
        let builder = project.builder().prost(|it| it.skip_debug(["."]));
        builder.compile(["a.proto"], [&project.0]).unwrap();
        assert!(!project.code("_").to_lowercase().contains("redact"));
    }
}
