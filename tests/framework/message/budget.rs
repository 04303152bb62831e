//! Decoding stays within a budget of memory and depth for any input, so a peer can neither abort the process nor keep it busy for seconds.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use blixard_rpc::{Code, Message, codec::Codec, message};
use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{WireType, encode_key, encode_varint};
use rustix::time::{ClockId, clock_gettime};

use super::{CODECS, decode, encode, kitchen::Tree};

const MAX_DEPTH: u32 = 100;
const MAX_MEMORY_BYTES: usize = 64 << 20;
const MAX_NESTED_BYTES: usize = 32 << 10;

#[message]
#[derive(Debug, PartialEq)]
enum Nested {
    Leaf,
    Deeper(Box<Self>),
    Fields { inner: Box<Self> },
}

#[message]
#[derive(Debug, Default, PartialEq)]
struct Units {
    units: Vec<()>,
}

#[message]
#[derive(Debug, Default, PartialEq)]
struct Empty;

#[message]
#[derive(Debug, Default, PartialEq)]
#[allow(clippy::vec_box, reason = "what a box takes is charged too")]
struct Many {
    empties: Vec<Empty>,
    large: Vec<Large>,
    boxes: Vec<Box<Large>>,
    by_name: HashMap<String, Large>,
    by_number: BTreeMap<u64, Large>,
}

/// Message that takes 2400 bytes in memory and no bytes on the wire.
#[message]
#[derive(Debug, Default, PartialEq)]
struct Large {
    a: Option<Medium>,
    b: Option<Medium>,
    c: Option<Medium>,
    d: Option<Medium>,
    e: Option<Medium>,
}

#[message]
#[derive(Debug, Default, PartialEq)]
struct Medium {
    a: Option<Small>,
    b: Option<Small>,
    c: Option<Small>,
    d: Option<Small>,
    e: Option<Small>,
}

#[message]
#[derive(Debug, Default, PartialEq)]
struct Small {
    a: String,
    b: String,
    c: String,
    d: String,
}

/// Message with fields of every kind, for decoders with large stack frames.
#[message]
#[derive(Debug, Default, PartialEq)]
struct Fat {
    next: Option<Box<Self>>,
    list: Vec<Self>,
    a: Option<Large>,
    b: Option<Large>,
    map: HashMap<String, Self>,
}

/// Expression of a programming language: an enum with many variants, most of which are recursive.
#[message]
#[derive(Debug, PartialEq)]
enum Expression {
    Number(f64),
    Text(String),
    Not(Box<Self>),
    Call {
        name: String,
        arguments: Vec<Self>,
    },
    Add {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Subtract {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Multiply {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Divide {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    And {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Or {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Less {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    More {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Equal {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Index {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Assign {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    Shift {
        left: Box<Self>,
        right: Box<Self>,
        line: u32,
        column: u32,
        text: String,
    },
    If {
        condition: Box<Self>,
        then: Box<Self>,
        or: Option<Box<Self>>,
    },
    #[unknown]
    Unknown,
}

/// Checks that decoding fails after little work and with this status code.
#[track_caller]
fn refused<T: Message>(codec: Codec, bytes: impl Into<Bytes>, code: Code) {
    let bytes = bytes.into();
    let before = work();
    let Err(status) = decode::<T>(codec, bytes) else {
        panic!("{codec:?} decodes");
    };
    assert_eq!(status.code(), code, "{codec:?}: {status}");
    let took = work() - before;
    assert!(took < Duration::from_secs(5), "{codec:?}: {took:?}");
}

/// Returns the processor time of this thread, which does not grow while other threads run.
fn work() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Runs the test on a stack of 2 MiB, like the worker threads of a runtime.
fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new()
        .stack_size(2 << 20)
        .spawn(test)
        .unwrap()
        .join()
        .unwrap();
}

/// Encodes `depth` nested messages. Each level is in the field with the next number in `tags`, which repeat.
fn nested_protobuf(depth: usize, tags: &[u32]) -> Bytes {
    // The lengths of inner messages must be known first, so the bytes are written in reverse order.
    let mut reversed: Vec<u8> = Vec::new();
    let mut head = BytesMut::new();
    for level in (0..depth).rev() {
        head.clear();
        encode_key(
            tags[level % tags.len()],
            WireType::LengthDelimited,
            &mut head,
        );
        encode_varint(reversed.len() as u64, &mut head);
        reversed.extend(head.iter().rev());
    }
    reversed.reverse();
    reversed.into()
}

#[test]
fn a_million_levels() {
    on_small_stack(|| {
        let code = Code::ResourceExhausted;
        refused::<Nested>(Codec::Protobuf, nested_protobuf(1_000_000, &[2]), code);
        refused::<Nested>(Codec::Protobuf, nested_protobuf(1_000_000, &[3, 1]), code);
        refused::<Tree>(Codec::Protobuf, nested_protobuf(1_000_000, &[2]), code);
        refused::<Tree>(Codec::Protobuf, nested_protobuf(1_000_000, &[3]), code);
        refused::<Nested>(Codec::Postcard, vec![1; 1_000_000], code);
        refused::<Nested>(Codec::Postcard, vec![2; 1_000_000], code);
        // Each level has an empty name and one child.
        refused::<Tree>(Codec::Postcard, [0, 1].repeat(500_000), code);
        refused::<Fat>(Codec::Postcard, vec![1; 1_000_000], code);
        // Groups in unknown fields.
        let mut groups = BytesMut::new();
        (0..1_000_000).for_each(|_| encode_key(99, WireType::StartGroup, &mut groups));
        refused::<Tree>(Codec::Protobuf, groups, Code::Internal);
    });
}

#[test]
fn as_deep_as_it_may_be() {
    on_small_stack(|| {
        for codec in CODECS {
            let nest = |depth: u32| {
                (0..depth).fold(Tree::default(), |tree, _| Tree {
                    left: Some(Box::new(tree)),
                    ..Tree::default()
                })
            };
            let deepest = nest(MAX_DEPTH);
            assert_eq!(
                decode::<Tree>(codec, encode(&deepest, codec)).unwrap(),
                deepest
            );
            refused::<Tree>(
                codec,
                encode(&nest(MAX_DEPTH + 1), codec),
                Code::ResourceExhausted,
            );
            let expression =
                (0..MAX_DEPTH / 2).fold(Expression::Number(1.0), |left, _| Expression::Shift {
                    left: Box::new(left),
                    right: Box::new(Expression::Unknown),
                    line: 1,
                    column: 2,
                    text: String::new(),
                });
            assert_eq!(
                decode::<Expression>(codec, encode(&expression, codec)).unwrap(),
                expression
            );
            // For large messages, their size limits the depth.
            let nest = |depth| {
                (0..depth).fold(Fat::default(), |fat, _| Fat {
                    next: Some(Box::new(fat)),
                    ..Fat::default()
                })
            };
            let depth = MAX_NESTED_BYTES / size_of::<Fat>();
            let deepest = nest(depth);
            assert_eq!(
                decode::<Fat>(codec, encode(&deepest, codec)).unwrap(),
                deepest
            );
            refused::<Fat>(
                codec,
                encode(&nest(depth + 1), codec),
                Code::ResourceExhausted,
            );
        }
    });
}

#[test]
fn four_billion_units() {
    let mut bytes = BytesMut::new();
    encode_varint(u64::from(u32::MAX), &mut bytes);
    refused::<Units>(Codec::Postcard, bytes.freeze(), Code::ResourceExhausted);
    let mut bytes = BytesMut::new();
    encode_varint(u64::MAX, &mut bytes);
    refused::<Units>(Codec::Postcard, bytes.freeze(), Code::ResourceExhausted);
    // The longest message has room for this many in protobuf.
    let units = Units {
        units: vec![(); 5 << 20],
    };
    for codec in CODECS {
        assert_eq!(
            decode::<Units>(codec, encode(&units, codec)).unwrap(),
            units
        );
    }
}

#[test]
fn a_million_empty_messages() {
    // Empty messages take two bytes on the wire and no memory, so their own bytes pay for them.
    let empties = [0x0A, 0].repeat(1_000_000);
    assert_eq!(
        decode::<Many>(Codec::Protobuf, empties)
            .unwrap()
            .empties
            .len(),
        1_000_000
    );
    assert!(size_of::<Large>() > 2000);
    for tag in 2..=5 {
        let mut bytes = BytesMut::new();
        for at in 0..200_000_u64 {
            encode_key(tag, WireType::LengthDelimited, &mut bytes);
            match tag {
                // Each entry has a different key.
                5 => {
                    bytes.put_u8(4);
                    encode_key(1, WireType::Varint, &mut bytes);
                    encode_varint((at % (1 << 14)) | 1 << 20, &mut bytes);
                }
                _ => bytes.put_u8(0),
            }
        }
        refused::<Many>(Codec::Protobuf, bytes, Code::ResourceExhausted);
    }
}

#[test]
fn a_message_that_expands() {
    // The lists before the tested list are empty. The tested list contains many large messages of a few bytes each.
    let many = |before: &[u8], element: &[u8]| {
        let mut bytes = BytesMut::from(before);
        encode_varint(200_000, &mut bytes);
        (0..200_000).for_each(|_| bytes.extend_from_slice(element));
        bytes
    };
    let code = Code::ResourceExhausted;
    refused::<Many>(Codec::Postcard, many(&[0], &[0; 5]), code);
    refused::<Many>(Codec::Postcard, many(&[0, 0], &[0; 5]), code);
    refused::<Many>(Codec::Postcard, many(&[0, 0, 0], &[0; 6]), code);
    refused::<Many>(Codec::Postcard, many(&[0, 0, 0, 0], &[0; 6]), code);
    // The input announces 2^40 values and contains none.
    for before in [vec![], vec![0], vec![0; 2], vec![0; 3], vec![0; 4]] {
        let mut bytes = BytesMut::from(&before[..]);
        encode_varint(1 << 40, &mut bytes);
        assert!(decode::<Many>(Codec::Postcard, bytes).is_err());
    }
}

/// Messages of honest senders are accepted, whether small or large.
#[test]
fn honest_messages_pass() {
    for codec in CODECS {
        // A short message with mostly unset fields needs the minimum budget.
        let short = Many {
            large: (0..100).map(|_| Large::default()).collect(),
            ..Many::default()
        };
        assert_eq!(decode::<Many>(codec, encode(&short, codec)).unwrap(), short);
        // A long message with small values needs the budget that is proportional to its length.
        let long = Many {
            by_name: (0..20_000)
                .map(|at| {
                    let small = Small {
                        a: "x".repeat(100),
                        ..Small::default()
                    };
                    let medium = Medium {
                        a: Some(small),
                        ..Medium::default()
                    };
                    let large = Large {
                        a: Some(medium),
                        ..Large::default()
                    };
                    (at.to_string(), large)
                })
                .take(700)
                .collect(),
            ..Many::default()
        };
        assert_eq!(decode::<Many>(codec, encode(&long, codec)).unwrap(), long);
    }
}

/// Row of a wide table with few set fields. A row without set fields takes two bytes in protobuf.
#[message]
#[derive(Debug, Default, PartialEq)]
struct Row {
    id: u64,
    name: String,
    small: Small,
    more: Small,
    list: Vec<String>,
    by_name: HashMap<String, String>,
    by_number: BTreeMap<u32, String>,
    wide: Option<Wide>,
}

#[message]
#[derive(Debug, Default, PartialEq)]
struct Wide {
    a: Small,
    b: Small,
    c: Small,
    d: Small,
    e: Small,
}

#[message]
#[derive(Debug, Default, PartialEq)]
struct Rows {
    list: Vec<Row>,
    by_name: HashMap<String, Row>,
    by_number: BTreeMap<u32, Row>,
    boxed: Option<Box<Self>>,
    #[prost]
    times: Vec<prost_types::Timestamp>,
}

/// Checks that both codecs decode the rows and allocate no more memory than the limit.
#[track_caller]
fn pass(name: &str, rows: &Rows) {
    for codec in CODECS {
        let bytes = encode(rows, codec);
        let mut decoded = None;
        let allocated = allocation_counter::measure(|| {
            decoded = Some(decode::<Rows>(codec, bytes.clone()));
        });
        assert!(
            allocated.bytes_max <= MAX_MEMORY_BYTES as u64,
            "{name}, {codec:?}: {} bytes take {}",
            bytes.len(),
            allocated.bytes_max
        );
        let decoded = decoded.unwrap();
        let decoded = decoded.unwrap_or_else(|status| panic!("{name}, {codec:?}: {status}"));
        assert!(decoded == *rows, "{name}, {codec:?}");
    }
}

#[test]
fn wide_structs_of_which_few_fields_are_set() {
    let row = |id: u32| Row {
        id: id.into(),
        name: "row".into(),
        ..Row::default()
    };
    let list = |count| Rows {
        list: (0..count).map(row).collect(),
        ..Rows::default()
    };
    pass("2,119 rows", &list(2119));
    pass("40,000 rows", &list(40_000));
    let by_name = Rows {
        by_name: (0..5000).map(|id| (id.to_string(), row(id))).collect(),
        ..Rows::default()
    };
    pass("a map", &by_name);
    let by_number = Rows {
        by_number: (0..5000).map(|id| (id, row(id))).collect(),
        ..Rows::default()
    };
    pass("a sorted map", &by_number);
    let boxed = Rows {
        boxed: Some(Box::new(list(5000))),
        ..Rows::default()
    };
    pass("in a box", &boxed);
    let times = Rows {
        times: vec![prost_types::Timestamp::default(); 200_000],
        ..Rows::default()
    };
    pass("types of prost", &times);
}

#[test]
fn values_without_content_are_counted_alike() {
    let units = Units {
        units: vec![(); 200_000],
    };
    for codec in CODECS {
        let decoded = decode::<Units>(codec, encode(&units, codec));
        assert_eq!(decoded.unwrap(), units);
    }
    let mut bytes = BytesMut::new();
    encode_varint(MAX_MEMORY_BYTES as u64 / 8 + 1, &mut bytes);
    refused::<Units>(Codec::Postcard, bytes, Code::ResourceExhausted);
}

/// Maps can be nested as deeply as other fields, even on a small stack. The limit is the same in both codecs.
#[test]
fn maps_in_one_another() {
    #[message]
    #[derive(Debug, Default, PartialEq)]
    struct Folder {
        folders: HashMap<String, Self>,
        sorted: BTreeMap<u32, Self>,
        wait: Duration,
        unit: (),
    }

    #[message]
    #[derive(Debug, Default, PartialEq)]
    struct Large {
        inner: HashMap<String, Self>,
        a: Wide,
        b: Wide,
        c: Wide,
    }

    on_small_stack(|| {
        let folder = |depth: u32| {
            (0..depth).fold(Folder::default(), |inner, at| {
                let mut folder = Folder::default();
                if at % 2 == 0 {
                    folder.folders.insert("inner".into(), inner);
                } else {
                    folder.sorted.insert(7, inner);
                }
                folder
            })
        };
        let large = |depth: usize| {
            (0..depth).fold(Large::default(), |inner, _| Large {
                inner: [(String::new(), inner)].into(),
                ..Large::default()
            })
        };
        // While a message is decoded, its largest field also counts towards the limit.
        let most = (MAX_NESTED_BYTES - size_of::<Wide>() - size_of::<Small>()) / size_of::<Large>();
        for codec in CODECS {
            let deepest = folder(MAX_DEPTH);
            let decoded = decode::<Folder>(codec, encode(&deepest, codec)).unwrap();
            assert_eq!(decoded, deepest);
            let deeper = encode(&folder(MAX_DEPTH + 1), codec);
            refused::<Folder>(codec, deeper, Code::ResourceExhausted);

            let deepest = large(most);
            let decoded = decode::<Large>(codec, encode(&deepest, codec)).unwrap();
            assert_eq!(decoded, deepest);
            let deeper = encode(&large(most + 1), codec);
            refused::<Large>(codec, deeper, Code::ResourceExhausted);
        }
    });
}
