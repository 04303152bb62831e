//! Each form of a type arrives unchanged, and follows protobuf's rules for repeated occurrences.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt::Debug,
    marker::PhantomData,
    num::{NonZeroU8, NonZeroU128},
    ops::{Bound, Range, RangeInclusive},
    path::{Path, PathBuf},
    sync::Arc,
};

use blixard_rpc::{Code, Message, Result, Router, Streaming, codec::Codec, iroh_service, message};
use bytes::BytesMut;

use crate::{
    each_transport::on_each_transport,
    message::{CODECS, decode, encode},
};

#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Level {
    Low = 1,
    High = 1 << 4,
}

#[message]
#[derive(Clone, Debug, PartialEq)]
enum Policy<T> {
    Only(Vec<T>),
    Between(T, T),
    Maybe(Option<T>),
    Not(Box<Self>),
    Local(#[not_sent] u8),
    Nothing(),
}

#[message]
#[derive(Clone, Debug, PartialEq)]
struct Tree(Vec<Self>);

#[message]
#[derive(Clone, Debug, PartialEq)]
struct Key<Of>(u8, PhantomData<Of>);

#[message]
#[derive(Clone, Debug, PartialEq)]
struct Limit(Option<u8>);

#[message]
#[derive(Clone, Debug, PartialEq)]
struct Holder<T> {
    value: T,
}

#[message]
#[derive(Clone, Debug, PartialEq)]
struct Forms {
    policies: Vec<Policy<u8>>,
    options: Vec<Option<Option<()>>>,
    limits: Vec<Limit>,
    maps: HashMap<Level, Flags>,
    odd_keys: (BTreeMap<(), ()>, BTreeMap<PathBuf, BTreeSet<u8>>),
    outcomes: [Result<u128, i128>; 3],
    texts: Texts,
    numbers: (NonZeroU8, NonZeroU128),
    ranges: (Range<u64>, RangeInclusive<char>, Bound<u8>),
    tree: Tree,
    key: Key<std::time::Instant>,
}

type Flags = BTreeMap<(u8, [u8; 2]), Option<bool>>;
type Texts = (
    Arc<str>,
    Cow<'static, str>,
    Box<Path>,
    Box<[u8]>,
    Arc<[String]>,
);

fn forms() -> Forms {
    use Policy::{Between, Local, Maybe, Not, Nothing, Only};
    Forms {
        policies: vec![
            Only(vec![]),
            Only(vec![0, 255]),
            Between(0, 9),
            Maybe(None),
            Not(Maybe(Some(0)).into()),
            Local(0),
            Nothing(),
        ],
        options: vec![None, Some(None), Some(Some(()))],
        limits: vec![Limit(None), Limit(Some(0))],
        maps: [
            (Level::Low, [].into()),
            (
                Level::High,
                [((0, [0, 0]), None), ((0, [0, 1]), Some(false))].into(),
            ),
        ]
        .into(),
        odd_keys: ([((), ())].into(), [("".into(), [0, 200].into())].into()),
        outcomes: [Ok(0), Ok(u128::MAX), Err(i128::MIN)],
        texts: (
            "".into(),
            "ä".into(),
            Path::new("/a").into(),
            [0].into(),
            [String::new(), "b".into()].into(),
        ),
        numbers: (NonZeroU8::MAX, NonZeroU128::MIN),
        ranges: (0..0, 'a'..='z', Bound::Excluded(0)),
        tree: Tree(vec![Tree(vec![])]),
        key: Key(0, PhantomData),
    }
}

type Pairs = Vec<(String, Option<u8>)>;

#[iroh_service(package = "everyday.v1")]
trait Echo {
    async fn boxed(&self, forms: Box<Forms>) -> Result<Box<[Forms]>> {
        Ok([*forms].into())
    }
    async fn alias(&self, pairs: Pairs) -> Result<Pairs> {
        Ok(pairs)
    }
    async fn items(&self, items: Streaming<Pairs>) -> Result<Streaming<Pairs>> {
        Ok(items)
    }
}

impl Echo for () {}

#[tokio::test]
async fn all_forms_arrive_on_each_transport() {
    let pairs = vec![(String::new(), None), ("a".into(), Some(0))];
    on_each_transport(
        || Router::new().add(EchoServer::new(())),
        async |channel| {
            let echo = EchoClient::new(channel);
            assert_eq!(*echo.boxed(forms().into()).await.unwrap(), [forms()]);
            assert_eq!(echo.alias(pairs.clone()).await.unwrap(), pairs);
            let items = [vec![], pairs.clone()];
            let echoed = echo
                .items(Streaming::from_iter(items.clone()))
                .await
                .unwrap();
            assert_eq!(echoed.collect().await.unwrap(), items);
        },
    )
    .await;
}

#[test]
fn the_schema_names_each_form() {
    let proto = EchoService::descriptor().proto().unwrap();
    for line in [
        "rpc Boxed(Forms)",
        "repeated PolicyOfU8 policies = 1;",
        "repeated Forms.MapsEntry maps = 4;",
        "LEVEL_UNSPECIFIED = 0;",
        "LEVEL_HIGH = 16;",
        "message OptionOfU8 {",
    ] {
        assert!(proto.contains(line), "{line} in {proto}");
    }
    assert_eq!(Level::High as i32, 16);
}

#[test]
fn a_value_outside_of_its_type_is_an_error() {
    fn check<T: Message + Debug>(sent: &impl Message, expected: &str) {
        let error = decode::<T>(Codec::Protobuf, encode(sent, Codec::Protobuf)).unwrap_err();
        assert!(error.message().contains(expected), "{error}");
    }
    check::<Level>(&2, "Level has no variant with the number 2");
    check::<Level>(&(), "needs an `Option`");
    check::<Holder<NonZeroU8>>(&0, "zero or missing");
    check::<Holder<u128>>(&"-1".to_owned(), "is no u128");
    let value = BTreeMap::from([((1_u8, 1_u8), ()), ((1, 2), ())]);
    check::<Holder<BTreeMap<(u8,), ()>>>(&Holder { value }, "the same key");
    let deep = (0..200).fold(Tree(vec![]), |tree, _| Tree(vec![tree]));
    // Only a range that reaches the end of its type keeps its bounds when it is used up.
    let (mut value, mut empty) = (char::MAX..=char::MAX, 'a'..='a');
    value.next();
    empty.next();
    let empty = Holder { value: empty };
    for codec in CODECS {
        let arrived = decode::<Holder<RangeInclusive<char>>>(codec, encode(&empty, codec));
        assert!(arrived.unwrap().value.is_empty());
        assert_eq!(
            decode::<Tree>(codec, encode(&deep, codec))
                .unwrap_err()
                .code(),
            Code::ResourceExhausted
        );
        Holder {
            value: value.clone(),
        }
        .encode(codec, &mut BytesMut::new())
        .unwrap_err();
    }
}

#[message]
#[derive(Debug, PartialEq)]
struct Secret(Vec<u32>);

#[message]
#[derive(Debug, PartialEq)]
enum Login {
    Key(Secret),
    Words { user: String, words: Arc<[String]> },
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.fill(0);
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        if let Self::Words { user, .. } = self {
            user.clear();
        }
    }
}

fn words(user: &str, words: &[&str]) -> Login {
    Login::Words {
        user: user.into(),
        words: words.iter().map(|it| it.to_string()).collect(),
    }
}

#[test]
fn occurrences_are_merged_also_in_types_with_drop() {
    let key = |parts: &[u32]| Login::Key(Secret(parts.into()));
    for (parts, expected) in [
        ([key(&[1]), key(&[2])], key(&[1, 2])),
        (
            [words("ada", &["a", "b"]), words("", &["c"])],
            words("ada", &["a", "b", "c"]),
        ),
        ([words("ada", &[]), key(&[])], key(&[])),
    ] {
        let bytes = parts
            .map(|value| encode(&Holder { value }, Codec::Protobuf))
            .concat();
        assert_eq!(
            decode::<Holder<Login>>(Codec::Protobuf, bytes)
                .unwrap()
                .value,
            expected
        );
    }
}

#[test]
fn a_shared_slice_is_not_copied_without_end() {
    let whole = words("", &["a"; 50_000]);
    assert_eq!(
        decode::<Login>(Codec::Protobuf, encode(&whole, Codec::Protobuf)).unwrap(),
        whole
    );
    let scattered = encode(&words("", &[&"a".repeat(1000)]), Codec::Protobuf).repeat(1000);
    assert_eq!(
        decode::<Login>(Codec::Protobuf, scattered)
            .unwrap_err()
            .code(),
        Code::ResourceExhausted
    );
}

#[test]
fn a_parameter_can_be_a_mere_marker() {
    #[message(bounds_from_fields)]
    struct Row<Of>(Key<Of>, u8);

    let row = Row::<std::time::Instant>(Key(7, PhantomData), 0);
    assert_eq!(encode(&row, Codec::Postcard)[..], [7, 0]);
}

#[test]
fn a_boxed_scalar_is_declared_as_the_scalar() {
    #[iroh_service]
    trait Boxes {
        async fn count(&self, limit: Box<u32>) -> Result<()>;
    }

    assert!(
        BoxesService::descriptor()
            .proto()
            .unwrap()
            .contains("uint32 limit = 1;")
    );
    decode::<Box<u32>>(Codec::Protobuf, encode(&u64::MAX, Codec::Protobuf)).unwrap_err();
}

#[test]
fn a_boxed_slice_of_messages_ends_before_the_next_field() {
    #[message]
    #[derive(Debug, PartialEq)]
    struct Team {
        members: Box<[(u8, String)]>,
        banned: Vec<(u8, String)>,
    }

    let team = Team {
        members: vec![(1, "a".into()); 20_000].into(),
        banned: vec![(2, "b".into())],
    };
    assert!(decode::<Team>(Codec::Protobuf, encode(&team, Codec::Protobuf)).unwrap() == team);
}
