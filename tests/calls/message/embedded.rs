//! `Json` and `Postcard` carry serde types, within the budget of their message.

use std::collections::{BTreeMap, BTreeSet};

use blixard_rpc::{Code, Json, Message, Postcard, codec::Codec, message};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::message::{CODECS, decode, encode};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Plain {
    Pair(u128, f64),
    Nested {
        sets: Vec<Option<BTreeSet<char>>>,
        map: BTreeMap<u8, (i8,)>,
    },
}

#[message]
#[derive(Debug, PartialEq)]
struct Both {
    text: Json<Plain>,
    compact: Vec<Postcard<Plain>>,
    any: Option<Json<Value>>,
}

/// Has the encoding of any message with a list of wrappers.
#[message]
struct Raw {
    parts: Vec<Vec<u8>>,
}

#[test]
fn values_arrive_unchanged() {
    let nested = Plain::Nested {
        sets: vec![None, Some(['ä'].into())],
        map: [(1, (-1,))].into(),
    };
    for plain in [Plain::Pair(u128::MAX, 0.1 + 0.2), nested] {
        let both = Both {
            text: Json(plain.clone()),
            compact: vec![Postcard(plain)],
            any: Some(Json(json!({"a": [null]}))),
        };
        for codec in CODECS {
            assert_eq!(decode::<Both>(codec, encode(&both, codec)).unwrap(), both);
            assert_eq!(
                decode::<Json<Plain>>(codec, encode(&both.text, codec)).unwrap(),
                both.text
            );
        }
    }
}

#[test]
fn other_languages_see_a_string() {
    let encoded = encode(&Json(1..2), Codec::Protobuf);
    assert_eq!(
        <String as prost::Message>::decode(encoded).unwrap(),
        r#"{"start":1,"end":2}"#
    );
    assert_eq!(
        decode::<Json<Option<u8>>>(Codec::Protobuf, "").unwrap(),
        Json(None)
    );
}

#[test]
fn values_without_an_encoding_are_errors() {
    #[message]
    struct Grid {
        cells: Json<BTreeMap<(u8, u8), u8>>,
    }

    let grid = Grid {
        cells: Json([((0, 0), 1)].into()),
    };
    for codec in CODECS {
        let status = grid.encode(codec, &mut bytes::BytesMut::new()).unwrap_err();
        assert!(status.message().contains("no form in JSON"), "{status}");
    }
}

/// Decodes each part as this wrapper, all in one message, and compares the code of the result.
macro_rules! check {
    ($wrapper:ty, $parts:expr, $code:ident) => {{
        #[message]
        struct Typed {
            parts: Vec<$wrapper>,
        }

        let raw = Raw { parts: $parts };
        for codec in CODECS {
            let status = decode::<Typed>(codec, encode(&raw, codec)).err();
            assert_eq!(
                status.as_ref().map_or(Code::Ok, |it| it.code()),
                Code::$code,
                "{status:?}"
            );
        }
    }};
}

#[test]
fn malformed_values_are_errors() {
    check!(Json<u8>, vec![b"1 2".into()], Internal);
    check!(Json<u8>, vec![vec![]], Internal);
    check!(Postcard<u8>, vec![vec![1, 2]], Internal);
    check!(Postcard<Value>, vec![vec![1]], Internal);
}

#[test]
fn depth_is_limited() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Chain(Option<Box<Self>>);

    #[message]
    struct Onion {
        inner: Vec<Postcard<Self>>,
    }

    check!(Json<Value>, vec![vec![b'['; 100_000]], ResourceExhausted);
    check!(Postcard<Chain>, vec![vec![1; 100_000]], ResourceExhausted);
    let onion = |layers| {
        (0..layers).fold(vec![0], |inner, _| {
            encode(&Raw { parts: vec![inner] }, Codec::Postcard).into()
        })
    };
    check!(Postcard<Onion>, vec![onion(10)], Ok);
    check!(Postcard<Onion>, vec![onion(5000)], ResourceExhausted);
}

#[test]
fn all_values_of_a_message_share_its_memory() {
    /// Uses 8 KiB even if it is absent.
    type Wide = Option<[[u64; 32]; 32]>;

    let text = serde_json::to_vec(&vec![(); 1000]).unwrap();
    check!(Json<Vec<Wide>>, vec![text.clone()], Ok);
    check!(Json<Vec<Wide>>, vec![text; 100], ResourceExhausted);
    let compact = postcard::to_stdvec(&vec![0_u8; 1000]).unwrap();
    check!(
        Postcard<Vec<Box<Wide>>>,
        vec![compact; 100],
        ResourceExhausted
    );
    let endless = postcard::to_stdvec(&u32::MAX).unwrap();
    check!(Postcard<Vec<()>>, vec![endless], ResourceExhausted);
}
