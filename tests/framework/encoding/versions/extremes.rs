//! The extremes of each supported type arrive equal in both codecs, or fail their call in both.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Debug,
    net::{IpAddr, SocketAddr, SocketAddrV6},
    path::PathBuf,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Json, Message, Result, codec::Codec, message};
use bytes::BytesMut;
use iroh::{EndpointAddr, SecretKey};
use serde::{Deserialize, Deserializer, Serialize};

/// Sends each value in a field, in an `Option`, in a list and in a map. `$says` is a part of the error, or `None`.
macro_rules! check {
    ($says:expr; $($type:ty: $($value:expr),+;)*) => {$({
        #[message]
        #[derive(Debug)]
        struct Everywhere {
            one: $type,
            optional: Option<$type>,
            list: Vec<$type>,
            map: BTreeMap<u32, $type>,
        }
        #[allow(clippy::unused_unit, reason = "`()` is one of the types")]
        let everywhere = |value: &dyn Fn() -> $type| Everywhere {
            one: value(),
            optional: Some(value()),
            list: vec![value(), value()],
            map: [(0, value())].into(),
        };
        $(check(&everywhere(&|| $value), $says);)+
    })*};
}

#[message]
#[derive(Debug)]
enum Level {
    Low,
    High,
    #[unknown]
    Other(i32),
}

/// Tells a missing field from `null`, as a patch does.
#[derive(Debug, Serialize, Deserialize)]
struct Patch {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    name: Option<Option<String>>,
}

fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(input).map(Some)
}

#[test]
fn extremes_arrive_equal() {
    let address = |all: &[&str]| {
        let key = EndpointAddr::new(SecretKey::from_bytes(&[1; 32]).public());
        all.iter()
            .fold(key, |it, text| it.with_ip_addr(text.parse().unwrap()))
    };
    check! { None;
        f32: -0.0, f32::NAN, f32::NEG_INFINITY, f32::MIN_POSITIVE / 2.0;
        f64: -0.0, -f64::NAN, f64::MAX;
        i8: i8::MIN, i8::MAX;
        i32: i32::MIN, i32::MAX;
        u32: u32::MAX;
        i64: i64::MIN;
        u64: u64::MAX;
        isize: isize::MIN;
        char: '\0', char::MAX;
        String: String::new(), "\0\u{feff}".into();
        PathBuf: PathBuf::new(), "a//./b/".into();
        [u8; 0]: [];
        [f32; 2]: [-0.0, 0.0];
        (): ();
        Vec<()>: vec![], vec![(); 3];
        VecDeque<String>: [String::new(), String::new()].into();
        BTreeSet<i64>: [].into(), [0].into();
        IpAddr: "::ffff:1.2.3.4".parse().unwrap(), "::".parse().unwrap();
        SocketAddr: "[fe80::1%4294967295]:65535".parse().unwrap();
        EndpointAddr: address(&[]), address(&["[fe80::1%3]:1", "[fe80::1%4]:1", "[::1]:2", "1.2.3.4:5"]);
        Duration: Duration::ZERO, Duration::new(315_576_000_000, 999_999_999);
        SystemTime: SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH - Duration::from_nanos(1);
        Level: Level::Low, Level::Other(i32::MIN);
        Json<Option<f64>>: Json(None), Json(Some(-0.0)), Json(Some(f64::MIN_POSITIVE));
        Json<(u128, i128, BTreeMap<i64, char>)>: Json((u128::MAX, i128::MIN, [(i64::MIN, '\0')].into()));
        Json<Patch>: Json(Patch { name: Some(None) }), Json(Patch { name: None });
    }
    check(&-0.0_f32, None);
    check(&-0.0_f64, None);
}

#[test]
fn values_that_would_change_fail_their_call() {
    check! { Some("JSON has only `null`");
        Json<f64>: Json(f64::NAN);
        Json<Vec<Option<f32>>>: Json(vec![None, Some(f32::INFINITY)]);
        Json<Option<Option<u8>>>: Json(Some(None));
    }
    check! { Some("`flowinfo`"); SocketAddr: SocketAddrV6::new([1; 16].into(), 1, 7, 0).into(); }
    check! { Some("the number of another variant"); Level: Level::Other(0), Level::Other(1); }
}

#[test]
fn a_number_that_does_not_fit_is_not_truncated() {
    #[message]
    #[derive(Debug)]
    struct Small(u16);

    fn read<T: Message + Debug>(number: i64) {
        let mut bytes = BytesMut::new();
        number.encode(Codec::Protobuf, &mut bytes).unwrap();
        let status = T::decode(Codec::Protobuf, bytes.freeze()).unwrap_err();
        assert!(status.message().contains("is no"), "{status}");
    }
    for number in [(1 << 32) + 1, i64::MIN] {
        read::<u32>(number);
        read::<i32>(number);
        read::<Small>(number);
        read::<Level>(number);
    }
    read::<u32>(-1);
    read::<i32>(u32::MAX.into());
}

#[test]
fn a_ticket_with_scopes_is_still_a_ticket() {
    #[message]
    struct Peer(EndpointAddr);

    let key = SecretKey::from_bytes(&[1; 32]).public();
    let mut bytes = BytesMut::new();
    let peer = Peer(EndpointAddr::new(key).with_ip_addr("[fe80::1%3]:1".parse().unwrap()));
    peer.encode(Codec::Protobuf, &mut bytes).unwrap();
    let text = String::decode(Codec::Protobuf, bytes.freeze()).unwrap();
    let ticket: blixard_rpc::transport::iroh::IrohPeer = text.parse().unwrap();
    assert_eq!(ticket.id(), key);
}

#[test]
fn a_value_that_another_serializer_refuses_fails_no_call() {
    #[message]
    struct Wait(Duration);

    serde_json::to_string(&Wait(Duration::MAX)).unwrap_err();
    check(&Level::Low, None);
}

/// Compares the texts of `Debug`, which show the sign of zero and NaN.
#[track_caller]
fn check<T: Message + Debug>(value: &T, says: Option<&str>) {
    for codec in [Codec::Protobuf, Codec::Postcard] {
        let mut bytes = BytesMut::new();
        let arrived = value
            .encode(codec, &mut bytes)
            .and_then(|()| T::decode(codec, bytes.freeze()));
        match (arrived, says) {
            (Ok(arrived), None) => {
                assert_eq!(format!("{arrived:?}"), format!("{value:?}"), "{codec:?}")
            }
            (Err(status), Some(says)) => assert!(status.message().contains(says), "{status}"),
            (arrived, _) => panic!("{value:?} in {codec:?}: {arrived:?}"),
        }
    }
}

#[test]
fn a_missing_value_without_a_default_names_its_field() {
    #[message]
    #[derive(Debug)]
    struct Host {
        name: String,
        address: IpAddr,
    }

    let status = Host::decode(Codec::Protobuf, Default::default()).unwrap_err();
    assert!(
        status
            .message()
            .contains("Host.address: the field is missing"),
        "{status}"
    );
}
