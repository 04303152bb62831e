//! Sends values between generated pairs of serde types, and compares each result with that of serde_json.
//!
//! `SERDE_PAIRS=0..100000` selects other seeds.

mod forms;
mod rules;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    env,
    rc::Rc,
};

use blixard_harness::seed::Seed;
use blixard_rpc::{
    Json, Memory, Result, block_on,
    codec::Codec,
    internal::{read_stored, write_stored},
    iroh_service,
};
use forms::{Draw, Form, Root, Shape, reading};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

#[iroh_service(name = "Carrier", serde)]
trait Caller {
    async fn put(&self, value: Root) -> Result<()>;
    async fn get(&self) -> Result<Root>;
    async fn put_json(&self, value: Json<Own>) -> Result<()>;
    async fn get_json(&self) -> Result<Json<Root>>;
}

/// The receiver of a value hands it over outside of the call, so that each value is decoded once.
#[iroh_service(serde)]
trait Carrier {
    async fn put(&self, value: Root) -> Result<()>;
    async fn get(&self) -> Result<Root>;
    async fn put_json(&self, value: Json<Root>) -> Result<()>;
    async fn get_json(&self) -> Result<Json<Own>>;
}

thread_local! {
    static HANDED: Cell<Option<Root>> = const { Cell::new(None) };
    static SENDER: RefCell<Option<Shape>> = const { RefCell::new(None) };
}

/// The type of the sender, who may read its own JSON to see whether that is exact.
#[derive(Serialize)]
#[serde(transparent)]
struct Own(Root);

impl<'de> Deserialize<'de> for Own {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let shape = SENDER.with_borrow(Clone::clone).unwrap();
        reading(&shape, || Root::deserialize(input)).map(Self)
    }
}

impl Carrier for () {
    async fn put(&self, value: Root) -> Result<()> {
        HANDED.set(Some(value));
        Ok(())
    }

    async fn get(&self) -> Result<Root> {
        Ok(HANDED.take().unwrap())
    }

    async fn put_json(&self, value: Json<Root>) -> Result<()> {
        self.put(value.0).await
    }

    async fn get_json(&self) -> Result<Json<Own>> {
        self.get().await.map(Own).map(Json)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Request,
    Response,
    JsonRequest,
    JsonResponse,
}

fn send(value: &Root, [from, to]: [&Shape; 2], way: Way, codec: Codec) -> Result<Root, String> {
    SENDER.set(Some(from.clone()));
    let client = CallerClient::new(Memory::new(CarrierServer::new(())).with_codec(codec));
    HANDED.set(Some(value.clone()));
    let handed = |()| HANDED.take().unwrap();
    let received = reading(to, || match way {
        Way::Request => block_on(client.put(value.clone())).map(handed),
        Way::Response => block_on(client.get()),
        Way::JsonRequest => block_on(client.put_json(Json(Own(value.clone())))).map(handed),
        Way::JsonResponse => block_on(client.get_json()).map(|it| it.0),
    });
    received.map_err(|status| status.message().to_owned())
}

fn parse(text: &str, shape: &Shape) -> Option<Root> {
    reading(shape, || serde_json::from_str(text).ok())
}

fn pick<T: Copy>(all: &[T], seed: &mut Seed) -> T {
    all[seed.below(all.len() as u64) as usize]
}

fn shape(depth: u32, seed: &mut Seed) -> Shape {
    let (slots, forms) = pick(&Form::FAMILIES[..if depth == 0 { 1 } else { 4 }], seed);
    let parts = (0..slots)
        .map(|_| Rc::new(shape(depth - 1, seed)))
        .collect();
    Shape(pick(forms, seed), parts)
}

/// Replaces one part of a type, mostly by a form of the same family.
fn edit(old: &Shape, seed: &mut Seed) -> Shape {
    let mut new = old.clone();
    if !old.1.is_empty() && seed.below(5) < 3 {
        let slot = seed.below(old.1.len() as u64) as usize;
        new.1[slot] = Rc::new(edit(&old.1[slot], seed));
    } else if seed.below(6) == 0 {
        new = shape(1, seed);
    } else {
        let family = Form::FAMILIES.iter().find(|it| it.1.contains(&old.0));
        new.0 = pick(family.unwrap().1, seed);
    }
    new
}

fn has(shape: &Shape, forms: &[Form]) -> bool {
    forms.contains(&shape.0) || shape.1.iter().any(|it| has(it, forms))
}

/// Sorts all lists, because a set has another order each time.
fn sorted(value: Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items = Vec::from_iter(items.into_iter().map(sorted));
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        Value::Object(map) => {
            let map = BTreeMap::from_iter(map.into_iter().map(|(key, it)| (key, sorted(it))));
            map.into_iter().collect()
        }
        other => other,
    }
}

/// Returns the numbers that [`Draw`] has put into a value.
fn marks(value: &Root) -> Vec<String> {
    let text = format!("{value:?}");
    let numbers = text.split(|it: char| !it.is_ascii_digit());
    numbers
        .filter(|it| it.len() == 5)
        .map(str::to_owned)
        .collect()
}

/// Judges one call, and returns the kind of its outcome.
fn judge(
    value: &Root,
    [from, to]: [&Shape; 2],
    way: Way,
    codec: Codec,
) -> Result<&'static str, String> {
    let text = serde_json::to_string(value).unwrap();
    let (is_carried, expected) = (parse(&text, from).as_ref() == Some(value), parse(&text, to));
    let is_cbor = matches!(way, Way::Request | Way::Response);
    if !is_carried && !is_cbor {
        return Ok("not carried by JSON");
    }
    let got = send(value, [from, to], way, codec);
    let wrong = |what| {
        Err(format!(
            "{what}\nsent {text}\n{value:?}\nserde_json gives {expected:?}\ngot {got:?}"
        ))
    };
    let is_whole = |it: &Root| marks(value).iter().all(|mark| marks(it).contains(mark));
    // CBOR keeps more than JSON, and a call fills in the `Option` of a message.
    let has_extras = has(from, &[Form::Bytes, Form::Numbered])
        || text.contains("null") && format!("{value:?}").contains("Some");
    let may_differ = is_cbor && (has_extras || expected.is_none() && has(to, &[Form::Numbered]))
        || has(to, &[Form::MessageGrown])
        || has(to, &[Form::Message]) && has(to, &[Form::Optional]);
    match (&got, &expected) {
        (Ok(got), _) if matches!(way, Way::Request | Way::JsonRequest) && !is_whole(got) => {
            wrong("a value was dropped")
        }
        (Ok(got), _) if from == to && got == value => Ok(if is_carried {
            "unchanged"
        } else {
            "preserved beyond JSON"
        }),
        _ if from == to && is_carried => wrong("equal types must agree"),
        (Ok(got), Some(expected)) if got == expected => Ok("as serde_json"),
        (Err(_), None) => Ok("refused, as by serde_json"),
        (Err(error), Some(expected)) => {
            let Some((_, rest)) = error.split_once("the field `") else {
                return wrong("refused without a dropped field");
            };
            let key = format!("\"{}\":", rest.split('`').next().unwrap());
            let kept = serde_json::to_string(expected).unwrap();
            let null = format!("{key}null");
            let counts = |json: &str| [&key, &null].map(|it| json.matches(it).count());
            if is_whole(expected) && counts(&kept) == counts(&text) {
                return wrong("the field is not dropped");
            }
            Ok("refused for a dropped field")
        }
        (Ok(got), _)
            if may_differ
                && expected
                    .iter()
                    .flat_map(marks)
                    .all(|it| marks(got).contains(&it)) =>
        {
            Ok("more than serde_json")
        }
        _ => wrong("the result differs"),
    }
}

/// A replica with the same type reads what JSON carries. One with another type reads no value in part.
fn check_stored(value: &Root, [from, to]: [&Shape; 2]) -> Result<(), String> {
    let is_carried = parse(&serde_json::to_string(value).unwrap(), from).as_ref() == Some(value);
    let mut bytes = Vec::new();
    let written = reading(from, || write_stored(value, &mut bytes));
    let read = reading(to, || read_stored::<Root>(&bytes));
    let is_right = match (&written, &read) {
        _ if is_carried && written.as_ref() != Ok(value) => false,
        (Ok(_), _) if from == to => read == written,
        (Ok(_), Ok(read)) => marks(value).iter().all(|it| marks(read).contains(it)),
        _ => true,
    };
    is_right
        .then_some(())
        .ok_or_else(|| format!("stored {value:?}\nas {written:?}\nread {read:?}"))
}

#[test]
fn a_call_yields_what_serde_json_would_or_names_a_dropped_field() {
    let range = env::var("SERDE_PAIRS").unwrap_or_else(|_| "0..3000".to_owned());
    let (start, end) = range.split_once("..").unwrap();
    let (mut outcomes, mut failures) = (BTreeMap::<_, u32>::new(), Vec::new());
    for number in start.parse().unwrap()..end.parse().unwrap() {
        let seed = &mut Seed::new(number);
        let old = shape(1 + number as u32 % 3, seed);
        let new = (0..seed.below(4)).fold(old.clone(), |it, _| edit(&it, seed));
        for shapes in [[&old, &new], [&new, &old]] {
            let value = Draw::root(shapes[0], seed);
            let codec = pick(&[Codec::Protobuf, Codec::Postcard], seed);
            let mut fail = |what| failures.push(format!("pair {number}: {shapes:?}\n{what}\n"));
            for way in [
                Way::Request,
                Way::Response,
                Way::JsonRequest,
                Way::JsonResponse,
            ] {
                match judge(&value, shapes, way, codec) {
                    Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
                    Err(what) => fail(format!("{way:?}: {what}")),
                }
            }
            check_stored(&value, shapes).unwrap_or_else(fail);
        }
    }
    println!("{outcomes:#?}");
    failures.sort_by_key(String::len);
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures[..failures.len().min(20)].join("\n")
    );
}
