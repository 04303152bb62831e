//! One limit bounds the memory and the time of a decoded message of any kind, and ordinary messages stay within it.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use blixard_rpc::{
    Channel, Code, Json, Memory, Message, Result, Router, SizeLimits, Status, Streaming,
    codec::Codec, iroh_service, message, transcode::Transcoder,
};
use bytes::{Bytes, BytesMut};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MIB: usize = 1 << 20;

/// The limit of the tests with short messages.
const LIMIT_BYTES: usize = 16 * MIB;

/// Number of rows that take more than ten times that limit.
const ROWS: usize = 100_000;

fn encode(value: &impl Message, codec: Codec) -> Bytes {
    let mut out = BytesMut::new();
    value.encode(codec, &mut out).unwrap();
    out.freeze()
}

/// Returns the outcome of decoding, and the most memory that it has taken.
fn decode<T: Message>(codec: Codec, bytes: Bytes, limit_bytes: usize) -> (Result<()>, usize) {
    let (limits, mut decoded) = (SizeLimits::new().max_decoded_bytes(limit_bytes), Ok(()));
    let allocated = allocation_counter::measure(|| {
        decoded = T::decode_within(codec, bytes, limits).map(drop);
    });
    (decoded, allocated.bytes_max as usize)
}

#[track_caller]
pub(super) fn check_refusal(status: &Status) {
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    assert!(status.message().contains("max_decoded_bytes"), "{status}");
}

/// Checks that `sent` is refused as a `T` before it has taken the default limit. Serde builds some rows before they are measured.
#[track_caller]
fn refused<T: Message>(sent: &impl Message, codecs: &[Codec]) {
    for &codec in codecs {
        let (decoded, peak_bytes) = decode::<T>(codec, encode(sent, codec), LIMIT_BYTES);
        check_refusal(&decoded.expect_err("the message is refused"));
        assert!(peak_bytes < 64 * MIB, "{codec:?}: {peak_bytes}");
    }
}

/// Checks that a message needs no more for each of its bytes than the default allows the longest message.
#[track_caller]
fn fits<T: Message>(value: &T) {
    for codec in BOTH {
        let bytes = encode(value, codec);
        let limits = SizeLimits::new().max_decoded_bytes(16 * bytes.len());
        if let Err(status) = T::decode_within(codec, bytes, limits) {
            panic!("{codec:?}: {status}");
        }
    }
}

const BOTH: [Codec; 2] = [Codec::Protobuf, Codec::Postcard];

/// Declares a message with one field.
macro_rules! holder {
    ($name:ident: $(#[$way:meta])? $type:ty) => {
        #[message]
        struct $name {
            $(#[$way])?
            value: $type,
        }
    };
}

holder!(Any: #[convert(serde)] Value);

/// Checks a serde type in CBOR and in JSON.
macro_rules! as_serde {
    (refused $type:ty, $value:expr) => {{
        holder!(Typed: #[convert(serde)] $type);
        let value: Value = $value;
        refused::<Json<$type>>(&Json(value.clone()), &[Codec::Protobuf]);
        refused::<Typed>(&Any { value }, &[Codec::Postcard]);
    }};
    (fits $type:ty, $value:expr) => {{
        holder!(Typed: #[convert(serde)] $type);
        let value: $type = $value;
        let typed = Typed { value };
        fits(&typed);
        fits(&Json(typed.value));
    }};
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Wide {
    id: u32,
    texts: [[String; 16]; 8],
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum Tagged<T> {
    Insert { rows: T },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", content = "content")]
enum Adjacent<T> {
    Insert(T),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Name(String),
    Rows(T),
}

#[derive(Serialize, Deserialize)]
struct Flat<T> {
    id: u32,
    #[serde(flatten)]
    rest: T,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Query {
    Boosted { of: Box<Self>, boost: u32 },
    Plain { of: Box<Self> },
    Numbers(Vec<u32>),
}

pub(super) fn nest(levels: usize, inner: Value) -> Value {
    (0..levels).fold(inner, |of, _| json!({ "of": of }))
}

pub(super) fn insert(rows: Value) -> Value {
    json!({ "kind": "Insert", "rows": rows })
}

#[test]
fn wide_rows_are_refused_behind_each_attribute_that_buffers() {
    let rows = |row: Value| Value::Array(vec![row; ROWS]);
    as_serde!(refused Vec<Wide>, rows(json!({})));
    as_serde!(refused Tagged<Vec<Wide>>, insert(rows(json!({}))));
    as_serde!(refused Tagged<Vec<Wide>>, insert(rows(json!({ "id": 1 }))));
    as_serde!(refused Adjacent<Vec<Wide>>, json!({ "content": rows(json!({})), "kind": "Insert" }));
    as_serde!(refused Untagged<Vec<Wide>>, rows(json!({})));
    as_serde!(refused Flat<HashMap<String, Vec<Wide>>>, json!({ "id": 1, "rows": rows(json!({})) }));
}

#[test]
fn wide_rows_are_refused_in_any_arrangement() {
    #[derive(Serialize, Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        wide: Option<Wide>,
    }

    let few = || json!(vec![json!({}); 10]);
    let named = (0..ROWS).map(|at| (at.to_string(), json!({})));
    as_serde!(refused Tagged<HashMap<String, Wide>>, insert(named.collect()));
    as_serde!(refused Tagged<Vec<Option<Wide>>>, insert(json!(vec![(); ROWS])));
    as_serde!(refused Tagged<Vec<Sparse>>, insert(json!(vec![json!({}); ROWS])));
    as_serde!(refused Tagged<Vec<Vec<Wide>>>, insert(json!(vec![few(); ROWS / 10])));
    as_serde!(refused Vec<Tagged<Vec<Wide>>>, json!(vec![insert(few()); ROWS / 10]));
    as_serde!(refused Tagged<(u8, Vec<Wide>)>, insert(json!([1, vec![json!({}); ROWS]])));
    // A mistake after the rows keeps them from being measured.
    as_serde!(refused Tagged<(Vec<Wide>, u8)>, insert(json!([vec![json!({}); ROWS], "one"])));
}

#[test]
fn the_serde_values_of_a_message_share_its_limit() {
    holder!(Few: #[convert(serde)] Tagged<Vec<Wide>>);
    holder!(Typed: Vec<Few>);
    holder!(Sent: Vec<Any>);
    let few = || Any {
        value: insert(json!(vec![json!({}); 10])),
    };
    let value = std::iter::repeat_with(few).take(ROWS / 10).collect();
    refused::<Typed>(&Sent { value }, &BOTH);
}

#[test]
fn a_recursive_untagged_enum_is_refused_quickly() {
    holder!(Typed: #[convert(serde)] Query);
    let work = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    // Many short attempts, and fewer attempts that each read many numbers.
    for (levels, numbers) in [(60, 1), (14, 10_000), (14, 100_000)] {
        let (value, before) = (nest(levels, json!(vec![1; numbers])), work());
        let json = encode(&Json(value.clone()), Codec::Protobuf);
        check_refusal(&Json::<Query>::decode(Codec::Protobuf, json).err().unwrap());
        let cbor = encode(&Any { value }, Codec::Postcard);
        check_refusal(&Typed::decode(Codec::Postcard, cbor).err().unwrap());
        assert!(work() - before < Duration::from_secs(10));
    }
    let value = nest(10, json!([1]));
    Typed::decode(Codec::Postcard, encode(&Any { value }, Codec::Postcard)).unwrap();
}

#[test]
fn the_copies_of_nested_untagged_enums_are_limited() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Chain {
        Link { of: Box<Self> },
        Numbers(Vec<u32>),
    }
    as_serde!(refused Chain, nest(100, json!(vec![1; 15_000])));
}

#[test]
fn values_may_be_as_deep_as_serde_json_reads_them() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tree {
        Node { of: Option<Box<Self>> },
    }
    holder!(Typed: #[convert(serde)] Tree);

    let node = |of, _| json!({ "kind": "Node", "of": of });
    let value = (0..127).fold(Value::Null, node);
    serde_json::from_str::<Tree>(&value.to_string()).unwrap();
    let bytes = encode(&Any { value }, Codec::Protobuf);
    Any::decode(Codec::Protobuf, bytes.clone()).unwrap();
    Typed::decode(Codec::Protobuf, bytes).unwrap();
}

macro_rules! wide {
    ($($name:ident: $part:ty),*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub(super) struct $name {
            #[prost(message, optional, tag = "1")]
            a: Option<$part>,
            #[prost(message, optional, tag = "2")]
            b: Option<$part>,
            #[prost(message, optional, tag = "3")]
            c: Option<$part>,
            #[prost(message, optional, tag = "4")]
            d: Option<$part>,
            #[prost(message, optional, tag = "5")]
            e: Option<$part>,
        }
    )*};
}

wide!(Texts: String, Part: Texts, ProstRow: Part);

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Table {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<ProstRow>,
    #[prost(map = "uint32, message", tag = "2")]
    by_number: HashMap<u32, ProstRow>,
    #[prost(message, optional, boxed, tag = "3")]
    next: Option<Box<Self>>,
    #[prost(uint64, repeated, tag = "4")]
    numbers: Vec<u64>,
    #[prost(string, repeated, tag = "5")]
    names: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    users: Vec<ProstUser>,
}

/// Has the encoding of a [`Table`] whose rows are empty.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct EmptyTable {
    #[prost(message, repeated, tag = "1")]
    pub(super) rows: Vec<()>,
    #[prost(map = "uint32, message", tag = "2")]
    pub(super) by_number: HashMap<u32, ()>,
    #[prost(message, optional, boxed, tag = "3")]
    pub(super) next: Option<Box<Self>>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProstUser {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(bool, tag = "3")]
    is_admin: bool,
}

pub(super) fn empty_rows(count: usize) -> EmptyTable {
    EmptyTable {
        rows: vec![(); count],
        ..EmptyTable::default()
    }
}

#[test]
fn types_of_prost_are_refused_as_messages_and_as_fields() {
    holder!(Typed: #[prost] Vec<Table>);
    holder!(Sent: #[prost] Vec<EmptyTable>);
    let by_number = EmptyTable {
        by_number: (0..ROWS as u32).map(|at| (at, ())).collect(),
        ..EmptyTable::default()
    };
    let inner = EmptyTable {
        next: Some(Box::new(empty_rows(ROWS))),
        ..EmptyTable::default()
    };
    for table in [empty_rows(ROWS), by_number, inner] {
        refused::<Table>(&table, &BOTH);
        refused::<Typed>(&Sent { value: vec![table] }, &BOTH);
    }
    let value = vec![empty_rows(10); ROWS / 10];
    refused::<Typed>(&Sent { value }, &BOTH);
}

#[test]
fn prost_is_limited_where_a_field_runs_past_its_message() {
    let rows = encode(&empty_rows(ROWS), Codec::Protobuf);
    // The outer message has one byte, which begins a message with all rows.
    let mut bytes = vec![0x1a, 1];
    prost::encoding::bytes::encode(3, &rows, &mut bytes);
    let (decoded, _) = decode::<Table>(Codec::Protobuf, bytes.into(), LIMIT_BYTES);
    check_refusal(&decoded.unwrap_err());
}

#[test]
fn the_estimate_for_prost_is_near_its_memory() {
    let number = |at: usize| prost_types::Value::from(at as f64);
    let values = prost_types::ListValue {
        values: (0..5000).map(number).collect(),
    };
    let fields = prost_types::Struct {
        fields: (0..5000).map(|at| (at.to_string(), number(at))).collect(),
    };
    fn check<T: Message>(sent: &impl Message) {
        let decode = |limit| decode::<T>(Codec::Protobuf, encode(sent, Codec::Protobuf), limit);
        // The first message also derives the descriptors.
        decode(usize::MAX).0.unwrap();
        let (_, peak_bytes) = decode(usize::MAX);
        decode(4 * peak_bytes).0.unwrap();
        // The allocation before a list has grown counts towards the peak.
        check_refusal(&decode(peak_bytes * 3 / 5).0.unwrap_err());
    }
    check::<Table>(&empty_rows(3000));
    check::<prost_types::ListValue>(&values);
    check::<prost_types::Struct>(&fields);
}

#[message]
#[derive(Clone, Serialize, Deserialize)]
struct User {
    id: u64,
    name: String,
    is_admin: bool,
}

fn users() -> impl Iterator<Item = User> {
    (0..8200).map(|id| User {
        id,
        name: format!("user {id}"),
        is_admin: id % 2 == 0,
    })
}

#[test]
fn ordinary_messages_fit() {
    holder!(Users: Vec<User>);
    holder!(Numbers: Vec<u64>);
    holder!(Names: Vec<String>);
    holder!(Table: HashMap<u32, u32>);
    holder!(Sorted: BTreeMap<u32, u32>);
    let pairs = || (0..20_000).map(|at| (at, 1));
    fits(&Users {
        value: users().collect(),
    });
    fits(&Numbers {
        value: vec![1; 20_000],
    });
    fits(&Names {
        value: vec!["a".into(); 20_000],
    });
    fits(&Table {
        value: pairs().collect(),
    });
    fits(&Sorted {
        value: pairs().collect(),
    });
}

#[test]
fn ordinary_types_of_prost_fit() {
    let user = |User { id, name, is_admin }| ProstUser { id, name, is_admin };
    fits(&Table {
        users: users().map(user).collect(),
        ..Table::default()
    });
    fits(&Table {
        numbers: vec![1; 16_385],
        ..Table::default()
    });
    fits(&Table {
        names: vec!["abc".into(); 16_385],
        ..Table::default()
    });
}

#[test]
fn ordinary_serde_values_fit() {
    #[derive(Serialize, Deserialize)]
    struct Document {
        text: String,
        pair: (u8, Vec<User>),
    }

    let flat = |rest| Flat { id: 1, rest };
    let object = |it| json!({ "user": it, "roles": ["reader", "writer"], "note": "x".repeat(40) });
    as_serde!(fits Vec<User>, users().collect());
    as_serde!(fits Vec<u64>, vec![1; 16_000]);
    as_serde!(fits HashMap<String, u64>, users().map(|it| (it.name, it.id)).collect());
    as_serde!(fits Value, users().map(object).collect());
    as_serde!(fits Tagged<Vec<User>>, Tagged::Insert { rows: users().collect() });
    as_serde!(fits Tagged<Vec<f64>>, Tagged::Insert { rows: vec![0.123_456; 20_000] });
    as_serde!(fits Vec<Tagged<User>>, users().map(|rows| Tagged::Insert { rows }).collect());
    as_serde!(fits Vec<Untagged<User>>, users().map(Untagged::Rows).collect());
    as_serde!(fits Vec<Flat<Tagged<User>>>, users().map(|rows| flat(Tagged::Insert { rows })).collect());
    as_serde!(fits Flat<HashMap<String, User>>, Flat { id: 1, rest: users().map(|it| (it.name.clone(), it)).collect() });
    let (text, pair) = ("x".repeat(MIB), (1, users().collect()));
    as_serde!(fits Tagged<Document>, Tagged::Insert { rows: Document { text, pair } });
}

#[iroh_service(package = "memory.v1")]
trait Lists {
    async fn echo(&self, names: Vec<String>) -> Result<Vec<String>> {
        Ok(names)
    }

    async fn relay(&self, lists: Streaming<Vec<String>>) -> Result<Streaming<Vec<String>>> {
        Ok(lists)
    }

    #[rpc(max_message = "1KiB")]
    async fn store(&self, _name: String, chunks: Streaming<Vec<u8>>) -> Result<()> {
        drain(chunks).await
    }

    #[rpc(max_message = "1KiB")]
    async fn enrol(&self, _name: String, users: Streaming<User>) -> Result<()> {
        drain(users).await
    }

    #[rpc(max_message = "1KiB")]
    async fn enrol_plainly(&self, users: Streaming<User>) -> Result<()> {
        drain(users).await
    }
}

impl Lists for () {}

async fn drain<T: Send + 'static>(mut items: Streaming<T>) -> Result<()> {
    while let Some(item) = items.next().await {
        item?;
    }
    Ok(())
}

#[tokio::test]
async fn each_side_applies_its_own_setting_to_messages_and_items() {
    let (low, high) = (SizeLimits::new().max_decoded_bytes(MIB), SizeLimits::new());
    let names = || vec![String::new(); 50_000];
    for (of_server, of_client) in [(high, high), (low, high), (high, low)] {
        let router = Router::from(ListsServer::new(())).limits(of_server);
        let client = ListsClient::new(Channel::new(Memory::new(router)).limits(of_client));
        let relayed = async { drain(client.relay(Streaming::from_iter([names()])).await?).await };
        for result in [client.echo(names()).await.map(drop), relayed.await] {
            if of_server == of_client {
                result.unwrap();
            } else {
                check_refusal(&result.unwrap_err());
            }
        }
    }
}

#[tokio::test]
async fn arguments_do_not_shrink_the_limit_of_items() {
    let client = ListsClient::new(Memory::new(ListsServer::new(())));
    for len in 1015..1030 {
        let stored = client.store("a".into(), Streaming::from_iter([vec![7; len]]));
        assert_eq!(stored.await.is_ok(), len <= 1024, "{len}");
        let user = || {
            let name = "a".repeat(len);
            Streaming::from_iter([User {
                id: 1,
                name,
                is_admin: true,
            }])
        };
        let enrolled = client.enrol("a".into(), user()).await;
        assert_eq!(
            enrolled.is_ok(),
            client.enrol_plainly(user()).await.is_ok(),
            "{len}"
        );
    }
}

#[test]
fn json_is_converted_within_the_limit() {
    let pool = blixard_rpc::transcode::prost_reflect::DescriptorPool::global();
    let value = pool.get_message_by_name("google.protobuf.Value").unwrap();
    let transcoder = Transcoder::new(value).max_decoded_bytes(Some(4 * MIB));
    for (numbers, passes) in [(100_000, true), (500_000, false)] {
        let json = json!({ "numbers": vec![0; numbers] }).to_string();
        let allocated =
            allocation_counter::measure(|| match transcoder.to_protobuf(json.as_bytes()) {
                Ok(_) => assert!(passes),
                Err(status) => {
                    assert!(!passes, "{status}");
                    check_refusal(&status);
                }
            });
        assert!(allocated.bytes_max < 8 << 20, "{allocated:?}");
    }
}
