//! Any serde type is sent as CBOR, within the limits of its message.

use std::{collections::BTreeMap, fmt::Debug, net::IpAddr};

use blixard_rpc::{
    Code, Message, Result, Router, Streaming,
    codec::Codec,
    iroh_service, message,
    transcode::{Transcoder, descriptors, find_method},
};
use bytes::{Bytes, BytesMut};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use url::Url;

use crate::{
    each_transport::on_each_transport,
    message::{CODECS, decode, encode},
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Job {
    #[serde(rename = "ID")]
    id: u128,
    #[serde(skip)]
    secret: u8,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cells: BTreeMap<(i8, i8), Option<Option<()>>>,
    #[serde(flatten)]
    target: Target,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Target {
    Host { address: IpAddr },
    Link { url: Url },
}

#[iroh_service(serde)]
trait Jobs {
    async fn echo(&self, job: Job) -> Result<Job> {
        Ok(job)
    }
    async fn join(&self, base: &Url, others: &[Url], path: &str) -> Result<Vec<Url>> {
        Ok([others, &[base.join(path).unwrap()]].concat())
    }
    async fn follow(&self, _base: Option<Url>, jobs: Streaming<Job>) -> Result<Streaming<Job>> {
        Ok(jobs)
    }
}

impl Jobs for () {}

#[tokio::test]
async fn serde_types_arrive_on_each_transport() {
    let job = Job {
        id: u128::MAX,
        secret: 0,
        cells: [
            ((0, -1), None),
            ((0, 0), Some(None)),
            ((0, 1), Some(Some(()))),
        ]
        .into(),
        target: Target::Host {
            address: [10, 0, 0, 1].into(),
        },
    };
    let url = |text| Url::parse(text).unwrap();
    on_each_transport(
        || Router::new().add(JobsServer::new(())),
        async |channel| {
            let jobs = JobsClient::new(channel);
            assert_eq!(
                jobs.echo(Job {
                    secret: 7,
                    ..job.clone()
                })
                .await
                .unwrap(),
                job
            );
            let joined = jobs.join(&url("file:///a/"), &[url("data:c")], "b").await;
            assert_eq!(joined.unwrap(), [url("data:c"), url("file:///a/b")]);
            let mut followed = jobs
                .follow(None, Streaming::from_iter([job.clone()]))
                .await
                .unwrap();
            assert_eq!(followed.next().await.unwrap().unwrap(), job);
        },
    )
    .await;
    let proto = JobsService::descriptor().proto().unwrap();
    assert!(
        ["CborValue base = 1;", "string path = 3;", "RFC 8949"]
            .iter()
            .all(|it| proto.contains(it)),
        "{proto}"
    );
}

#[message]
#[derive(Debug)]
struct Any<T>(#[convert(serde)] T);

/// Has the encoding of [`Any`] in both codecs.
#[message]
struct Raw {
    value: (Vec<u8>,),
}

fn raw(bytes: Vec<u8>, codec: Codec) -> Bytes {
    encode(&Raw { value: (bytes,) }, codec)
}

fn read<T: Serialize + DeserializeOwned + Send + 'static>(digits: &str) -> Result<T> {
    decode::<Any<T>>(
        Codec::Protobuf,
        raw(hex::decode(digits).unwrap(), Codec::Protobuf),
    )
    .map(|it| it.0)
}

/// The values are from appendix A of RFC 8949.
#[test]
fn the_examples_of_the_standard_hold() {
    fn check<T: Serialize + DeserializeOwned + Send + Debug + PartialEq + 'static>(
        value: T,
        digits: &str,
    ) {
        assert_eq!(read::<T>(digits).unwrap(), value);
        assert_eq!(
            encode(&Any(value), Codec::Protobuf),
            raw(hex::decode(digits).unwrap(), Codec::Protobuf)
        );
        for end in (0..digits.len()).step_by(2) {
            read::<T>(&digits[..end]).unwrap_err();
        }
        read::<T>(&format!("{digits}00")).unwrap_err();
    }
    for (number, digits) in [
        (23_i128, "17"),
        (24, "1818"),
        (-1000, "3903e7"),
        (1_000_000, "1a000f4240"),
        (-1 << 64, "3bffffffffffffffff"),
        (1 << 64, "c249010000000000000000"),
        ((-1 << 64) - 1, "c349010000000000000000"),
    ] {
        check(number, digits);
    }
    check(json!({"a": 1, "b": [2, 3]}), "a26161016162820203");
    check(
        json!([1.1, "ü", true, null]),
        "84fb3ff199999999999a62c3bcf5f6",
    );
    for (value, digits) in [
        (
            json!([-4.0, 65504.0, 5.960464477539063e-8]),
            "83f9c400f97bfff90001",
        ),
        (json!({"a": 1, "b": [2, 3]}), "bf61610161629f0203ffff"),
        (json!("streaming"), "7f657374726561646d696e67ff"),
    ] {
        assert_eq!(read::<Value>(digits).unwrap(), value);
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Change {
    Nothing,
    Set(#[serde(deserialize_with = "present")] Option<Option<u8>>),
    #[serde(skip)]
    Local,
}

fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Option<u8>>, D::Error> {
    Deserialize::deserialize(input).map(Some)
}

#[test]
fn a_value_arrives_or_fails_as_a_whole() {
    for codec in CODECS {
        let convert = |value| decode::<Any<Vec<Change>>>(codec, encode(&Any(value), codec));
        convert(json!([{"Nothing": "Nothing"}])).unwrap_err();
        convert(json!(["Set", 1])).unwrap_err();
        convert(json!([{"Nothing": null, "Set": 1}])).unwrap_err();
        let cleared = Any(vec![Change::Set(Some(None))]);
        assert_eq!(
            decode::<Any<Vec<Change>>>(codec, encode(&cleared, codec))
                .unwrap()
                .0,
            cleared.0
        );
        let error = Any(vec![Change::Local])
            .encode(codec, &mut BytesMut::new())
            .unwrap_err();
        assert!(
            error
                .message()
                .contains("Change::Local cannot be serialized"),
            "{error}"
        );
    }
    assert_eq!(
        decode::<Any<Vec<Change>>>(Codec::Protobuf, "").unwrap().0,
        []
    );
    decode::<Any<i128>>(Codec::Protobuf, "").unwrap_err();
}

#[test]
fn depth_and_memory_are_limited() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Unknown {
        #[serde(skip_serializing, rename = "a")]
        _ignored: IgnoredAny,
    }
    type Wide = Vec<Option<[[u128; 32]; 32]>>;
    for codec in CODECS {
        for level in ["81", "a16161", "d9d9f7"] {
            let deep = || {
                raw(
                    hex::decode(format!("a16161{}f6", level.repeat(100_000))).unwrap(),
                    codec,
                )
            };
            assert_eq!(
                decode::<Any<Value>>(codec, deep()).unwrap_err().code(),
                Code::ResourceExhausted
            );
            assert_eq!(
                decode::<Any<Unknown>>(codec, deep()).unwrap_err().code(),
                Code::ResourceExhausted
            );
        }
        let wide = encode(&Any(json!(vec![(); 30_000])), codec);
        assert_eq!(
            decode::<Any<Wide>>(codec, wide).err().unwrap().code(),
            Code::ResourceExhausted
        );
    }
}

#[test]
fn tools_see_json() {
    let pool = descriptors(&[JobsService::descriptor()]).unwrap();
    let canonical = Transcoder::new(find_method(&pool, "/Jobs/Echo").unwrap().input());
    let tool = canonical.clone().expand_cbor(true);
    for value in [
        "null",
        r#"{"b":[-1,0.1,"ä",true],"a":340282366920938463463374607431768211455}"#,
        r#"{"@cbor":"+X4A"}"#,
        r#"{"@cbor":"2dn39g=="}"#,
        // A map with the keys 1 and "1".
        r#"{"@cbor":"ogEAYTEB"}"#,
    ] {
        let json = format!(r#"{{"job":{value}}}"#);
        assert_eq!(
            tool.to_json(tool.to_protobuf(json.as_bytes()).unwrap())
                .unwrap(),
            json
        );
    }
    let keys = tool.to_protobuf(br#"{"job": {"-1": 2}}"#).unwrap();
    assert_eq!(
        canonical.to_json(keys.clone()).unwrap(),
        r#"{"job":{"cbor":"oWItMQI="}}"#
    );
    assert_eq!(
        decode::<Any<BTreeMap<i8, u8>>>(Codec::Protobuf, keys)
            .unwrap()
            .0,
        [(-1, 2)].into()
    );
    tool.to_protobuf(br#"{"job": {"a": 1, "a": 2}}"#)
        .unwrap_err();
}

#[test]
fn a_changed_byte_is_an_error_or_a_value_that_can_be_sent_again() {
    let valid = hex::decode("a26161bf7f6162ffc24101ff616384d9d9f7f6f93c003863d9010280").unwrap();
    let mut values = 0;
    for (at, byte) in (0..valid.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
        let mut changed = valid.clone();
        changed[at] = byte;
        if let Ok(value) = decode::<Any<Value>>(Codec::Postcard, raw(changed, Codec::Postcard)) {
            assert_eq!(
                decode::<Any<Value>>(Codec::Postcard, encode(&value, Codec::Postcard))
                    .unwrap()
                    .0,
                value.0
            );
            values += 1;
        }
    }
    assert!(values > valid.len());
}

#[test]
fn types_that_were_written_for_json_keep_their_values() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Guess {
        Change(Change),
        Text(String),
        Blob(Bytes),
        Flag { flag: Option<()> },
    }
    let (cleared, flag) = (
        || Guess::Change(Change::Set(Some(None))),
        || Guess::Flag { flag: Some(()) },
    );
    let send =
        |sent: &Any<_>| decode::<Any<Vec<Guess>>>(Codec::Protobuf, encode(sent, Codec::Protobuf));
    for value in [cleared(), flag(), Guess::Blob("text".into())] {
        let sent = Any(vec![value]);
        assert_eq!(send(&sent).unwrap().0, sent.0);
    }
    let mixed = Any(vec![flag(), Guess::Blob("text".into())]);
    assert_eq!(send(&mixed).unwrap().0, mixed.0);
    assert_eq!(read::<Value>("a12041ff").unwrap(), json!({"-1": [255]}));
    // One needs the `null` of JSON, and the other one the mark of its `Some`.
    let mixed = Any(vec![cleared(), flag()]);
    assert_eq!(send(&mixed).unwrap().0, mixed.0);
}

#[test]
fn a_number_is_never_the_position_of_a_name() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "t")]
    enum Tagged {
        First,
    }
    // {0: 1, 1: 2}, {0: null} and {"t": 0}
    read::<std::ops::Range<u8>>("a200010102").unwrap_err();
    read::<Change>("a100f6").unwrap_err();
    read::<Tagged>("a1617400").unwrap_err();
}

#[test]
fn the_items_of_other_encoders_are_read() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Plain {
        n: Option<u64>,
        l: Vec<u8>,
        m: BTreeMap<u8, bool>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Buffered {
        #[serde(flatten)]
        plain: Plain,
    }

    let check = |key: &str, digits: &str, expected: Option<Value>| {
        let digits = format!("a161{}{digits}", hex::encode(key));
        let expected = expected.map(|it| serde_json::from_value(json!({ key: it })).unwrap());
        assert_eq!(read::<Plain>(&digits).ok(), expected, "{digits}");
        assert_eq!(
            read::<Buffered>(&digits).ok().map(|it| it.plain),
            expected,
            "{digits}"
        );
    };
    // A time, a float, a bignum, `undefined`, and the mark of CBOR itself.
    for digits in ["c107", "f94700", "c2420007", "d9d9f707"] {
        check("n", digits, Some(json!(7)));
    }
    check("n", "f7", Some(Value::Null));
    for digits in ["d840420102", "5f41014102ff", "d901029f0102ff"] {
        check("l", digits, Some(json!([1, 2])));
    }
    check("m", "d90103a101f5", Some(json!({"1": true})));
    // A decimal, an array of 16-bit numbers, a simple value, and a number of 136 bits.
    let huge = format!("c251{}", "01".repeat(17));
    for digits in ["c4820102", "d845420102", "f0", &huge] {
        check("x", digits, Some(Value::Null));
        check("l", digits, None);
        check("n", digits, None);
    }
    check("n", "f93e00", None);
}
