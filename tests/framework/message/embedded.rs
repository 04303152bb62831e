//! `Json` carries serde types, within the budget of its message.

use std::collections::{BTreeMap, BTreeSet};

use blixard_rpc::{Code, Json, Message, codec::Codec, message};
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
    list: Vec<Json<Plain>>,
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
            list: vec![Json(plain)],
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
}

#[test]
fn depth_is_limited() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Chain(Option<Box<Self>>);

    check!(Json<Value>, vec![vec![b'['; 100_000]], ResourceExhausted);
    check!(Json<Chain>, vec![b"1".into()], ResourceExhausted);
}

#[test]
fn all_values_of_a_message_share_its_memory() {
    /// Uses 8 KiB even if it is absent.
    type Wide = Option<[[u64; 32]; 32]>;

    let text = serde_json::to_vec(&vec![(); 1000]).unwrap();
    check!(Json<Vec<Wide>>, vec![text.clone()], Ok);
    check!(Json<Vec<Wide>>, vec![text; 100], ResourceExhausted);
}
