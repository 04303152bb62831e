//! The rules for versions of a serde type, one case each.

use std::collections::{BTreeMap, HashSet};

use blixard_rpc::{
    Memory, Result, Streaming, block_on,
    codec::Codec,
    internal::{read_stored, write_stored},
    iroh_service, message,
};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeStruct as _};
use serde_json::{Value, json, value::RawValue};

use super::{
    Form::{
        self, Aliased, Defaulted, Flat, Internal, InternalGrown, Json, List, Message, Newtype,
        Number, One, Open, Patch, Renamed, Two, Untagged, WriteOnly,
    },
    Shape, Way, parse, send,
};

/// Returns the forms, each in the first slot of the one before it. The other slots hold numbers.
fn nested(forms: &[Form]) -> Shape {
    match forms {
        [] => Shape(Number, Vec::new()),
        [form, rest @ ..] => Shape(*form, vec![nested(rest).into(), nested(&[]).into()]),
    }
}

/// Checks which of a request and a response are accepted, alone and in each kind of buffer.
#[track_caller]
fn check(from: Form, text: &str, to: Form, accepted: [bool; 2]) {
    let in_buffers = [
        (Newtype, text.to_owned()),
        (Untagged, text.to_owned()),
        (List, format!("[{text}, {text}]")),
        (Flat, format!(r#"{{"a": {text}}}"#)),
        (Internal, format!(r#"{{"t": "X", "a": {text}}}"#)),
    ];
    for (outer, text) in in_buffers {
        let (from, to) = (nested(&[outer, from]), nested(&[outer, to]));
        let value = parse(&text, &from).unwrap();
        let ways = [
            [Way::Request, Way::Response],
            [Way::JsonRequest, Way::JsonResponse],
        ];
        for (way, is_accepted) in ways.into_iter().flat_map(|it| it.into_iter().zip(accepted)) {
            match send(&value, [&from, &to], way, Codec::Protobuf) {
                Ok(got) if is_accepted => {
                    assert_eq!(Some(got), parse(&text, &to).or_else(|| parse(&text, &from)))
                }
                Err(error) if !is_accepted && error.contains("`b`") && error.contains("alias") => {}
                got => panic!("{text} as a {way:?}: {got:?}"),
            }
        }
    }
}

#[test]
fn a_field_that_is_not_set_is_skipped() {
    check(Two, r#"{"a": 1, "b": null}"#, One, [true; 2]);
    check(Patch, r#"{"a": 1, "b": null}"#, One, [true; 2]);
    check(Defaulted, r#"{"a": 1, "b": 0}"#, One, [true; 2]);
    check(Two, r#"{"a": 1, "b": null}"#, Renamed, [true; 2]);
}

#[test]
fn only_a_caller_skips_a_new_field_that_is_set() {
    check(Two, r#"{"a": 1, "b": 2}"#, One, [false, true]);
    check(Two, r#"{"a": 1, "b": 2}"#, Message, [false, true]);
}

#[test]
fn a_renamed_field_needs_an_alias() {
    check(Two, r#"{"a": 1, "b": 2}"#, Renamed, [false; 2]);
    check(Two, r#"{"a": 1, "b": 2}"#, Aliased, [true; 2]);
}

#[test]
fn a_field_that_the_type_keeps_is_not_dropped() {
    for to in [WriteOnly, Open] {
        check(Two, r#"{"a": 1, "b": 2}"#, to, [true; 2]);
    }
}

#[test]
fn some_around_zero_is_set() {
    for from in [Two, Flat] {
        let value = parse(r#"{"a": 1, "b": 0}"#, &nested(&[from])).unwrap();
        send(
            &value,
            [&nested(&[from]), &nested(&[One])],
            Way::Request,
            Codec::Postcard,
        )
        .unwrap_err();
    }
}

#[test]
fn a_field_is_judged_in_each_variant() {
    let text = r#"[{"t": "Y", "a": 1, "b": 2}, {"t": "X", "a": 1, "b": 2}]"#;
    let value = parse(text, &nested(&[List, Json])).unwrap();
    send(
        &value,
        [&nested(&[List, Json]), &nested(&[List, Internal])],
        Way::Request,
        Codec::Postcard,
    )
    .unwrap_err();
    send(
        &value,
        [&nested(&[List, Json]), &nested(&[List, InternalGrown])],
        Way::Request,
        Codec::Postcard,
    )
    .unwrap();
}

/// Sends a value as the item of a stream to a server with another type, and gets it back as the only item of the response.
macro_rules! echo {
    ($from:ty => $to:ty) => {{
        #[iroh_service(name = "Echo", serde)]
        trait Caller {
            async fn echo(&self, items: Streaming<$from>) -> Result<Streaming<Value>>;
        }
        #[iroh_service(name = "Echo", serde)]
        trait Callee {
            async fn echo(&self, mut items: Streaming<$to>) -> Result<Streaming<Value>> {
                Ok(Streaming::from_iter([json!(items.next().await.unwrap()?)]))
            }
        }
        struct Server;
        impl Callee for Server {}

        |value: $from| -> Result<Value> {
            let client = CallerClient::new(Memory::new(CalleeServer::new(Server)));
            block_on(async {
                client
                    .echo(Streaming::from_iter([value]))
                    .await?
                    .next()
                    .await
                    .unwrap()
            })
        }
    }};
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Label(u8);

#[test]
fn a_message_beside_a_serde_type_can_grow() {
    #[message]
    enum Before {
        Put {
            key: u8,
            ttl: Option<u8>,
        },
        #[unknown]
        Other,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Buffered {
        With { change: Before, state: State },
    }
    #[message]
    enum State {
        Up,
        #[unknown]
        Other(i32),
    }

    let echo = echo!(Value => (Label, Before, Buffered));
    let echo = |change: Value| {
        echo(json!([0, change, {"op": "With", "change": change, "state": "Draining"}]))
    };
    for (sent, read) in [
        (
            json!({"Put": {"key": 1}}),
            json!({"Put": {"key": 1, "ttl": null}}),
        ),
        (json!("Clear"), json!("Other")),
        (json!({"Move": {"to": 1}}), json!("Other")),
    ] {
        let buffered = json!({"op": "With", "change": read, "state": {"Other": i32::MIN}});
        assert_eq!(echo(sent).unwrap(), json!([0, read, buffered]));
    }
    for (sent, field) in [
        (json!({"ttl": 1}), "`key`"),
        (json!({"key": 1, "owner": 2}), "`owner`"),
    ] {
        let error = echo(json!({"Put": sent})).unwrap_err();
        assert!(error.message().contains(field), "{error}");
    }
}

#[test]
fn the_markers_of_serde_json_stand_for_their_json() {
    /// Writes what a `Number` does with the feature `arbitrary_precision`.
    #[derive(Deserialize)]
    struct Precise(String);

    impl Serialize for Precise {
        fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            let name = "$serde_json::private::Number";
            let mut fields = out.serialize_struct(name, 1)?;
            fields.serialize_field(name, &self.0)?;
            fields.end()
        }
    }

    let numbers = ["7", "-7", "0.25", "1.50"].map(|it| Precise(it.into()));
    assert_eq!(
        echo!([Precise; 4] => Value)(numbers).unwrap(),
        json!([7, -7, 0.25, 1.5])
    );
    let value = json!({"a\"/\\\n\u{1}ä😀": [-1, 0.5, true, null, {}]});
    let texts = [
        value.to_string(),
        value.to_string().replace('😀', r"\ud83d\ude00"),
    ];
    for text in &texts {
        let raw = RawValue::from_string(text.clone()).unwrap();
        assert_eq!(echo!(Box<RawValue> => Value)(raw).unwrap(), value);
    }
    assert_eq!(echo!(Value => Box<RawValue>)(value.clone()).unwrap(), value);
    let raw = RawValue::from_string(r#"{"z": 1.50,  "a": []}"#.into()).unwrap();
    assert_eq!(
        write_stored(&raw, &mut Vec::new()).unwrap().get(),
        raw.get()
    );
}

#[test]
fn long_bytes_in_a_field_that_is_skipped_cost_no_memory() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Old {
        Put { value: Bytes },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum New {
        Put {
            value: Bytes,
            #[serde(default)]
            signature: Bytes,
        },
    }

    let (value, mut stored) = (Bytes::from(vec![7; 3 << 20]), Vec::new());
    let signature = Bytes::new();
    write_stored(
        &New::Put {
            value: value.clone(),
            signature,
        },
        &mut stored,
    )
    .unwrap();
    let allocated = allocation_counter::measure(|| {
        let Old::Put { value: read } = read_stored(&stored).unwrap();
        assert!(read == value);
    });
    assert!(allocated.bytes_max < 20 << 20, "{allocated:?}");
}

#[test]
fn stored_values_do_not_depend_on_order_or_on_absent_fields() {
    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    struct Roles(HashSet<String>);

    impl std::hash::Hash for Roles {
        fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
            self.0.len().hash(state);
        }
    }

    #[message]
    #[derive(Debug, PartialEq)]
    struct Quota {
        max_bytes: u64,
    }

    fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Option<()>>, D::Error> {
        Option::deserialize(input).map(Some)
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Update {
        users: HashSet<Roles>,
        #[serde(deserialize_with = "present")]
        cleared: Option<Option<()>>,
        limits: BTreeMap<u8, Option<Option<u8>>>,
        #[serde(flatten)]
        quota: Option<Quota>,
    }

    let update = Update {
        users: (1..9)
            .map(|len| Roles((0..len).map(|it| format!("role {it}")).collect()))
            .collect(),
        cleared: Some(None),
        limits: [(0, None), (1, Some(None))].into(),
        quota: None,
    };
    let mut stored = Vec::new();
    write_stored(&update, &mut stored).unwrap();
    for _ in 0..50 {
        assert_eq!(read_stored::<Update>(&stored).as_ref(), Ok(&update));
    }
}

#[test]
fn a_message_within_a_serde_value_keeps_its_declarations() {
    #[message]
    enum OldKind {
        Small,
        Large,
    }
    #[message]
    enum NewKind {
        Small,
        #[renamed_from("Large")]
        Big,
    }
    #[message]
    struct Old {
        login: String,
        kind: OldKind,
    }
    #[message]
    struct New {
        #[renamed_from("login")]
        name: String,
        kind: NewKind,
        #[empty_if_missing]
        quota: u32,
    }
    #[message]
    struct Undeclared {
        login: String,
        kind: OldKind,
        quota: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Label(u8);
    #[iroh_service(name = "Users", serde)]
    trait Caller {
        async fn add(&self, user: (Label, Old)) -> Result<bool>;
        async fn put(&self, user: (Label, Old)) -> Result<()>;
    }
    #[iroh_service(name = "Users", serde)]
    trait Callee {
        async fn add(&self, user: (Label, New)) -> Result<bool> {
            Ok(matches!(user.1, New { name, kind: NewKind::Big, quota: 0 } if name == "ada"))
        }
        async fn put(&self, _user: (Label, Undeclared)) -> Result<()> {
            Ok(())
        }
    }
    struct Server;
    impl Callee for Server {}

    let client = CallerClient::new(Memory::new(CalleeServer::new(Server)));
    let user = || {
        (
            Label(1),
            Old {
                login: "ada".into(),
                kind: OldKind::Large,
            },
        )
    };
    assert!(block_on(client.add(user())).unwrap());
    let refusal = block_on(client.put(user())).unwrap_err();
    assert!(refusal.message().contains("`quota`"), "{refusal}");
}

#[test]
fn a_renamed_zero_does_not_become_another_default() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        keep_days: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        #[serde(default = "month")]
        retention_days: u32,
    }
    fn month() -> u32 {
        30
    }

    let refusal = echo!(Old => New)(Old { keep_days: 0 }).unwrap_err();
    assert!(refusal.message().contains("`keep_days`"), "{refusal}");
}

#[test]
fn a_map_within_a_buffer_reads_numbers_from_the_keys_of_json() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Event {
        Opened {
            ports: BTreeMap<u16, String>,
            names: BTreeMap<String, u8>,
        },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Limit {
        Range { low: u8, high: u8 },
    }

    for event in [
        json!({"type": "Opened", "ports": {"80": "web"}, "names": {"a": 2}}),
        json!({"type": "Opened", "ports": {}, "names": {"1": 2}}),
    ] {
        assert_eq!(echo!(Value => Event)(event.clone()).unwrap(), event);
    }
    echo!(Value => Limit)(json!({"0": 70, "1": 20})).unwrap_err();
}

#[test]
fn a_tolerant_server_skips_a_field_that_is_set() {
    #[iroh_service(name = "Files", serde)]
    trait New {
        async fn delete(&self, request: Value) -> Result<String>;
    }
    #[derive(Serialize, Deserialize)]
    struct Delete {
        folder: String,
    }
    #[iroh_service(name = "Files", serde)]
    trait Old {
        async fn delete(&self, request: Delete) -> Result<String> {
            Ok(request.folder)
        }
    }
    struct Server;
    impl Old for Server {}

    let strict = blixard_rpc::Router::from(OldServer::new(Server));
    let delete = |router: blixard_rpc::Router| {
        block_on(
            NewClient::new(Memory::new(router)).delete(json!({"folder": "logs", "reason": "full"})),
        )
    };
    assert!(
        delete(strict.clone())
            .unwrap_err()
            .message()
            .contains("`reason`")
    );
    assert_eq!(delete(strict.tolerate_schema_conflicts()).unwrap(), "logs");
}

#[test]
fn a_field_is_missed_although_another_variant_has_its_name() {
    macro_rules! with {
        ($(#[$attribute:meta])*) => {{
            #[derive(Serialize, Deserialize)]
            $(#[$attribute])*
            enum New { Move { id: u8 }, Copy { force: bool }, Delete { id: u8, safe: bool }, Wipe { force: bool } }
            #[derive(Serialize, Deserialize)]
            $(#[$attribute])*
            enum Old {
                Move { id: u8, #[serde(default = "yes")] safe: bool },
                Copy { #[serde(alias = "force")] replace: bool },
                Delete { id: u8 },
                Wipe { #[serde(default = "yes")] all: bool },
            }
            let gained_and_lost = || vec![New::Move { id: 1 }, New::Delete { id: 2, safe: true }];
            let alias_and_lost = vec![New::Copy { force: true }, New::Wipe { force: true }];
            for (value, name) in [(gained_and_lost(), "`safe`"), (alias_and_lost, "`force`")] {
                let refusal = echo!(Vec<New> => Vec<Old>)(value).unwrap_err();
                assert!(refusal.message().contains(name), "{refusal}");
            }
            echo!(Vec<New> => Vec<Old>)(vec![New::Move { id: 1 }, New::Copy { force: true }]).unwrap();
            let mut bytes = Vec::new();
            write_stored(&gained_and_lost(), &mut bytes).unwrap();
            assert_eq!(read_stored::<Vec<Old>>(&bytes).err().unwrap(), "unknown field `safe`");
        }};
    }
    fn yes() -> bool {
        true
    }
    with!();
    with!(#[serde(tag = "op")]);
}

#[test]
fn a_command_that_takes_exponential_time_is_not_accepted() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Term {
        Sum { left: Box<Self>, plus: u8 },
        Product { left: Box<Self>, times: u8 },
        Number(u8),
    }

    let nested = |levels| {
        (0..levels).fold(Term::Number(1), |it, _| Term::Product {
            left: it.into(),
            times: 2,
        })
    };
    write_stored(&nested(8), &mut Vec::new()).unwrap();
    let refusal = write_stored(&nested(45), &mut Vec::new()).err().unwrap();
    assert!(refusal.contains("give the enum a tag"), "{refusal}");
}

#[test]
fn large_values_in_a_buffer_fit_whatever_their_structure() {
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "Vec<String>")]
    struct Names(Vec<String>);
    impl TryFrom<Vec<String>> for Names {
        type Error = &'static str;

        fn try_from(names: Vec<String>) -> Result<Self, Self::Error> {
            (!names.is_empty()).then_some(Self(names)).ok_or("no names")
        }
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Job {
        Configured {
            config: BTreeMap<String, String>,
            ids: Vec<String>,
        },
        Open {
            id: u8,
            text: String,
            #[serde(flatten)]
            rest: BTreeMap<String, String>,
        },
        Checked {
            names: Names,
        },
        Data {
            bytes: Vec<u8>,
        },
    }
    #[iroh_service(serde)]
    trait Jobs {
        async fn run(&self, _job: Job) -> Result<()> {
            Ok(())
        }
    }
    impl Jobs for () {}

    let names = |count| (0..count).map(|it: u32| format!("n{it}"));
    let entries = |count, bytes| names(count).map(|it| (it, "x".repeat(bytes))).collect();
    for job in [
        Job::Configured {
            config: entries(200, 500),
            ids: names(20_000).collect(),
        },
        Job::Open {
            id: 1,
            text: "x".repeat(5000),
            rest: entries(20_000, 1),
        },
        Job::Checked {
            names: Names(names(20_000).collect()),
        },
        Job::Data {
            bytes: vec![7; 1_100_000],
        },
    ] {
        block_on(JobsClient::new(Memory::new(JobsServer::new(()))).run(job)).unwrap();
    }
}
