//! Requests and responses that are a field instead of a message, such as a list. In the schema, the method then has a message with the
//! value as its only field, so that more fields can be added later. Both codecs use the protobuf encoding, as for scalars.

use bytes::{Bytes, BytesMut};

#[cfg(feature = "json")]
use super::traits::Message;
use super::traits::{check_refused, forget_refused};
#[cfg(feature = "json")]
use crate::{encoding::field::Plain, message::codec::Codec};
use crate::{
    encoding::{
        Input, Output, Schema,
        via::{ONLY_TAG, Put, Via},
    },
    message::status::Result,
};

#[cfg(feature = "json")]
#[diagnostic::do_not_recommend]
impl<T> Message for crate::encoding::Json<T>
where
    Self: crate::encoding::Value,
{
    #[inline]
    fn encode(&self, _: Codec, out: &mut BytesMut) -> Result<()> {
        encode_single::<Plain, _>(self, out)
    }

    #[inline]
    fn decode(_: Codec, bytes: Bytes) -> Result<Self> {
        decode_single::<Plain, _>(&bytes)
    }

    fn describe(schema: &mut Schema) -> String {
        describe_single::<Plain, Self>(schema)
    }
}

/// Writes a message whose only field is `value`.
///
/// # Errors
/// Returns `INTERNAL` if the value cannot be represented.
#[inline]
pub(super) fn encode_single<V: Put<T>, T: ?Sized>(value: &T, out: &mut BytesMut) -> Result<()> {
    forget_refused();
    V::put(value, ONLY_TAG, &mut Output::new(out));
    check_refused()
}

/// Reads a message with a single field.
///
/// # Errors
/// Returns `INTERNAL` if the message is malformed, and `RESOURCE_EXHAUSTED` if it exceeds the limits.
#[inline]
pub(super) fn decode_single<V: Via<T>, T>(bytes: &Bytes) -> Result<T> {
    Ok(V::take_only(&mut Input::new(bytes))?)
}

/// Describes a message with a single field to a schema.
pub(super) fn describe_single<V: Via<T>, T: 'static>(schema: &mut Schema) -> String {
    /// Distinguishes the message from `T`, which may have a declaration of its own.
    struct Whole<T>(std::marker::PhantomData<T>);

    let field = V::field_type(schema);
    schema.single::<Whole<T>>(field)
}

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, HashMap},
        net::{IpAddr, Ipv4Addr},
        path::PathBuf,
        time::{Duration, SystemTime},
    };

    use bytes::BytesMut;
    use uuid::Uuid;

    use super::Codec;
    use crate::{
        Code, Context, Memory, Message as _, Result, Router, Status, block_on, iroh_service,
        message,
    };

    #[message]
    #[derive(Clone, Debug, PartialEq)]
    struct Note {
        id: NoteId,
        title: String,
        from: IpAddr,
        state: State,
        tags: Tags,
    }

    #[message]
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
    struct NoteId(Uuid);

    /// Types that are converted in every way.
    #[message]
    #[derive(Clone, Debug, PartialEq)]
    struct Converted {
        #[convert(text)]
        version: Version,
        #[convert(text)]
        #[tag(4)]
        more: Vec<Version>,
        #[convert(Pair)]
        last: Option<Version>,
        #[convert(u64, to = packed, from = unpacked)]
        packed: Version,
        #[convert(u64, to = packed, from = unpacked)]
        list: Vec<Version>,
    }

    #[message]
    struct Pair {
        major: u32,
        minor: u32,
    }

    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Version(u32, u32);

    impl std::fmt::Display for Version {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "{}.{}", self.0, self.1)
        }
    }

    impl std::str::FromStr for Version {
        type Err = String;

        fn from_str(text: &str) -> std::result::Result<Self, String> {
            let (major, minor) = text.split_once('.').ok_or("a version has two numbers")?;
            let number = |text: &str| text.parse().map_err(|_| format!("{text:?} is no number"));
            Ok(Self(number(major)?, number(minor)?))
        }
    }

    impl From<Version> for Pair {
        fn from(Version(major, minor): Version) -> Self {
            Self { major, minor }
        }
    }

    impl From<Pair> for Version {
        fn from(Pair { major, minor }: Pair) -> Self {
            Self(major, minor)
        }
    }

    fn packed(version: &Version) -> u64 {
        u64::from(version.0) << 32 | u64::from(version.1)
    }

    fn unpacked(packed: u64) -> std::result::Result<Version, &'static str> {
        match (packed >> 32) as u32 {
            0 => Err("versions begin with 1"),
            major => Ok(Version(major, packed as u32)),
        }
    }

    #[test]
    fn fields_of_foreign_types_are_converted() {
        let sent = Converted {
            version: Version(1, 2),
            more: vec![Version(3, 4), Version(5, 6)],
            last: Some(Version(7, 8)),
            packed: Version(9, 10),
            list: vec![Version(11, 12), Version(13, 14)],
        };
        for codec in [Codec::Protobuf, Codec::Postcard] {
            let mut out = BytesMut::new();
            sent.encode(codec, &mut out).unwrap();
            assert_eq!(Converted::decode(codec, out.freeze()).unwrap(), sent);
        }
        let invalid = Converted {
            packed: Version(0, 1),
            ..sent
        };
        for codec in [Codec::Protobuf, Codec::Postcard] {
            let mut out = BytesMut::new();
            invalid.encode(codec, &mut out).unwrap();
            let error = Converted::decode(codec, out.freeze()).unwrap_err();
            assert!(error.message().contains("versions begin with 1"), "{error}");
        }
    }

    #[message]
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Percent(u8);

    #[message]
    #[derive(Clone, Debug, PartialEq)]
    struct Tags(Vec<String>);

    #[message]
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum State {
        Draft,
        Done,
        #[unknown]
        Other(i32),
    }

    /// Messages with the names of other types.
    mod own {
        #[crate::message]
        #[derive(Clone, Debug, PartialEq)]
        pub(super) struct Uuid {
            pub(super) high: u64,
        }
    }

    #[iroh_service(package = "single.v1")]
    trait Notes {
        async fn list(&self) -> Result<Vec<Note>>;
        async fn find(&self, cx: &Context, id: NoteId) -> Result<Option<Note>>;
        async fn count(&self, notes: Vec<Note>) -> Result<usize>;
        async fn states(&self, ids: Option<NoteId>) -> Result<HashMap<NoteId, State>>;
        async fn state(&self, state: State) -> Result<State>;
        async fn tags(&self, tags: Tags) -> Result<Tags>;
        async fn sorted(&self, of: BTreeMap<String, u16>) -> Result<BTreeMap<u16, String>>;
        async fn folder(&self, of: PathBuf) -> Result<PathBuf>;
        async fn seen(&self, at: SystemTime) -> Result<SystemTime, Status>;
        async fn wait(&self, time: Duration) -> Result<prost_types::Duration>;
        async fn named(&self, id: own::Uuid) -> Result<own::Uuid>;
        async fn done(&self, of: Percent) -> Result<Percent>;
        async fn address(&self, of: IpAddr, port: u16) -> Result<std::net::SocketAddr>;
    }

    struct Mine(Vec<Note>);

    impl Notes for Mine {
        async fn list(&self) -> Result<Vec<Note>> {
            Ok(self.0.clone())
        }
        async fn find(&self, _: &Context, id: NoteId) -> Result<Option<Note>> {
            Ok(self.0.iter().find(|note| note.id == id).cloned())
        }
        async fn count(&self, notes: Vec<Note>) -> Result<usize> {
            Ok(notes.len())
        }
        async fn states(&self, id: Option<NoteId>) -> Result<HashMap<NoteId, State>> {
            let notes = self
                .0
                .iter()
                .filter(|note| id.is_none_or(|id| note.id == id));
            Ok(notes.map(|note| (note.id, note.state)).collect())
        }
        async fn state(&self, state: State) -> Result<State> {
            Ok(state)
        }
        async fn tags(&self, tags: Tags) -> Result<Tags> {
            Ok(tags)
        }
        async fn sorted(&self, of: BTreeMap<String, u16>) -> Result<BTreeMap<u16, String>> {
            Ok(of
                .into_iter()
                .map(|(text, number)| (number, text))
                .collect())
        }
        async fn folder(&self, of: PathBuf) -> Result<PathBuf> {
            Ok(of.join("inner"))
        }
        async fn seen(&self, at: SystemTime) -> Result<SystemTime, Status> {
            Ok(at)
        }
        async fn wait(&self, time: Duration) -> Result<prost_types::Duration> {
            Ok(time.try_into().unwrap())
        }
        async fn named(&self, id: own::Uuid) -> Result<own::Uuid> {
            Ok(id)
        }
        async fn done(&self, of: Percent) -> Result<Percent> {
            Ok(of)
        }
        async fn address(&self, of: IpAddr, port: u16) -> Result<std::net::SocketAddr> {
            Ok((of, port).into())
        }
    }

    fn note(state: State) -> Note {
        Note {
            id: NoteId(Uuid::new_v4()),
            title: "One".to_owned(),
            from: Ipv4Addr::LOCALHOST.into(),
            state,
            tags: Tags(vec!["a".to_owned(), String::new()]),
        }
    }

    #[test]
    fn lists_maps_and_values_are_whole_requests_and_responses() {
        let notes = vec![note(State::Done), note(State::Draft), note(State::Other(7))];
        let client = NotesClient::new(Memory::new(
            Router::new().add(NotesServer::new(Mine(notes.clone()))),
        ));
        block_on(async {
            assert_eq!(client.list().await?, notes);
            let cx = Context::background();
            assert_eq!(client.find(&cx, notes[1].id).await?, Some(notes[1].clone()));
            assert_eq!(client.find(&cx, NoteId(Uuid::nil())).await?, None);
            assert_eq!(client.count(notes.clone()).await?, 3);
            assert_eq!(client.count(Vec::new()).await?, 0);
            let states = client.states(None).await?;
            assert_eq!(states.len(), 3);
            assert_eq!(states[&notes[2].id], State::Other(7));
            assert_eq!(client.states(Some(notes[0].id)).await?.len(), 1);
            for state in [State::Draft, State::Done, State::Other(-1)] {
                assert_eq!(client.state(state).await?, state);
            }
            let tags = notes[0].tags.clone();
            assert_eq!(client.tags(tags.clone()).await?, tags);
            let numbers = BTreeMap::from([("a".to_owned(), 3), ("b".to_owned(), 0)]);
            let sorted = client.sorted(numbers).await?;
            assert_eq!(
                sorted,
                BTreeMap::from([(3, "a".to_owned()), (0, "b".to_owned())])
            );
            assert_eq!(client.folder("/a".into()).await?, PathBuf::from("/a/inner"));
            let now = SystemTime::UNIX_EPOCH + Duration::new(5, 6);
            assert_eq!(client.seen(now).await?, now);
            let wait = Duration::from_secs(3);
            assert_eq!(client.wait(wait).await?.seconds, 3);
            let id = own::Uuid { high: 7 };
            assert_eq!(client.named(id.clone()).await?, id);
            assert_eq!(client.done(Percent(255)).await?, Percent(255));
            let address = client.address(Ipv4Addr::LOCALHOST.into(), 80).await?;
            assert_eq!(address, "127.0.0.1:80".parse().unwrap());
            Ok::<_, Status>(())
        })
        .unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn a_path_that_is_not_text_is_an_error() {
        use std::os::unix::ffi::OsStringExt as _;
        let client = NotesClient::new(Memory::new(
            Router::new().add(NotesServer::new(Mine(Vec::new()))),
        ));
        let path = std::ffi::OsString::from_vec(vec![0xff]);
        let error = block_on(client.folder(path.into())).unwrap_err();
        assert_eq!(error.code(), Code::Internal);
        assert!(error.message().contains("a path is not UTF-8"), "{error}");
    }

    #[test]
    fn the_schema_has_a_message_for_each_method() {
        let proto = NotesService::descriptor().proto().unwrap();
        for part in [
            "rpc List(NotesListRequest) returns (NotesListResponse);",
            "message NotesListResponse {\n  repeated Note value = 1;\n}",
            "message NotesFindRequest {\n  string id = 1;\n}",
            "message NotesFindResponse {\n  Note value = 1;\n}",
            "message NotesCountRequest {\n  repeated Note notes = 1;\n}",
            "message NotesCountResponse {\n  uint64 value = 1;\n}",
            "message NotesStatesResponse {\n  map<string, State> value = 1;\n}",
            "message NotesStateRequest {\n  State state = 1;\n}",
            "message NotesTagsRequest {\n  repeated string tags = 1;\n}",
            "message NotesSeenRequest {\n  google.protobuf.Timestamp at = 1;\n}",
            "message NotesWaitRequest {\n  google.protobuf.Duration time = 1;\n}",
            "rpc Wait(NotesWaitRequest) returns (google.protobuf.Duration);",
            "rpc Named(Uuid) returns (Uuid);",
            "  string from = 3;\n",
        ] {
            assert!(proto.contains(part), "{part}\nis not in\n{proto}");
        }
    }
}
