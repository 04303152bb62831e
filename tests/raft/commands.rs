//! Commands that one version of a program has stored, and another one reads.

use std::{
    collections::{HashMap, HashSet},
    fmt::Debug,
};

use blixard_rpc::{
    internal::{read_stored, write_stored},
    message,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

trait Command: Serialize + DeserializeOwned + Debug + PartialEq + 'static {}

impl<T: Serialize + DeserializeOwned + Debug + PartialEq + 'static> Command for T {}

fn read<R: Command>(command: &impl Command) -> Result<R, String> {
    let mut bytes = Vec::new();
    assert_eq!(&write_stored(command, &mut bytes).unwrap(), command);
    read_stored(&bytes)
}

/// Checks that both versions read each other, and that the old one refuses each of `changed`.
#[track_caller]
fn check<O: Command, N: Command>(old: &O, new: &N, changed: &[N]) {
    for command in changed {
        assert!(
            read::<O>(command).unwrap_err().contains("unknown"),
            "{command:?}"
        );
    }
    assert_eq!(read(old).as_ref(), Ok(new));
    assert_eq!(read(new).as_ref(), Ok(old));
}

macro_rules! commands {
    ($($item:item)*) => { $(#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)] $item)* };
}

const fn yes() -> bool {
    true
}

commands! {
    struct Old { key: u8, value: u8 }
    struct New { value: u8, key: u8, ttl: Option<u8>, #[serde(default = "yes")] sync: bool, #[serde(default)] more: More }
    #[derive(Default)]
    struct More { #[serde(default)] tags: Vec<u8> }
    #[serde(tag = "op")]
    enum Tagged<T> { Put(T) }
    #[serde(tag = "op", content = "of")]
    enum Adjacent<T> { Put(T) }
    #[serde(untagged)]
    enum Untagged<T> { Put(T) }
}

#[test]
fn only_a_field_with_its_default_is_skipped_in_every_position() {
    let old = |key| Old {
        key,
        value: 200 - key,
    };
    let new = |key| New {
        key,
        value: 200 - key,
        ttl: None,
        sync: true,
        more: More::default(),
    };
    let changed = [
        New {
            ttl: Some(0),
            ..new(1)
        },
        New {
            sync: false,
            ..new(1)
        },
        New {
            more: More { tags: vec![0] },
            ..new(1)
        },
    ];
    macro_rules! within {
        ($($wrap:expr),*) => { $(check(&$wrap(old(1)), &$wrap(new(1)), &changed.clone().map($wrap));)* };
    }
    within!(
        Box::new,
        Some,
        Ok::<_, ()>,
        Tagged::Put,
        Adjacent::Put,
        Untagged::Put
    );
    check(
        &(0..99).map(|it| (old(it), it)).collect::<HashMap<_, _>>(),
        &(0..99).map(|it| (new(it), it)).collect::<HashMap<_, _>>(),
        &changed.clone().map(|it| [(it, 0)].into()),
    );
    check(
        &(0..30).map(old).collect::<HashSet<_>>(),
        &(0..30).map(new).collect::<HashSet<_>>(),
        &changed.clone().map(|it| [it].into()),
    );
    check(
        &(0..30).map(|it| (it, old(it))).collect::<HashMap<_, _>>(),
        &(0..30).map(|it| (it, new(it))).collect::<HashMap<_, _>>(),
        &[(0..).zip(changed).collect()],
    );
}

#[test]
fn each_variant_has_its_own_defaults() {
    commands! {
        #[serde(tag = "op")]
        enum Before { Put {}, Lock {} }
        #[serde(tag = "op")]
        enum After { Put { #[serde(default)] sync: bool }, Lock { #[serde(default = "yes")] sync: bool }, Clear }
    }
    check(
        &Before::Put {},
        &After::Put { sync: false },
        &[After::Put { sync: true }],
    );
    check(
        &Before::Lock {},
        &After::Lock { sync: true },
        &[After::Lock { sync: false }, After::Clear],
    );
}

#[test]
fn a_message_gains_fields_and_variants() {
    #[message]
    #[derive(Debug, PartialEq)]
    enum Before {
        Put {
            key: String,
        },
        #[unknown]
        Unknown,
    }
    #[message]
    #[derive(Debug, PartialEq)]
    enum After {
        Put {
            key: String,
            ttl: u64,
            owner: Option<String>,
        },
        Clear,
    }

    let after = |ttl, owner| After::Put {
        key: "a".into(),
        ttl,
        owner,
    };
    check(
        &Before::Put { key: "a".into() },
        &after(0, None),
        &[after(1, None), after(0, Some(String::new())), After::Clear],
    );
}

#[test]
fn a_value_that_the_type_would_change_is_refused() {
    commands! {
        enum Kind { Put, #[serde(other)] Other }
        struct Forgotten { #[serde(default)] name: u8, value: u8 }
    }
    read::<Kind>(&"Clear".to_owned()).unwrap_err();
    read::<f32>(&0.1_f64).unwrap_err();
    read::<HashSet<u8>>(&[1, 1]).unwrap_err();
    read::<Forgotten>(&Old { key: 0, value: 2 }).unwrap_err();
    read::<HashMap<Kind, u8>>(&HashMap::from([("Clear".to_owned(), 1)])).unwrap_err();
    assert_eq!(read(&0.5_f32), Ok(0.5_f64));
}

#[test]
fn a_map_within_a_string_can_change_its_order() {
    #[derive(Debug, PartialEq)]
    struct Json(HashMap<u8, u8>);

    impl Serialize for Json {
        fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            serde_json::to_string(&self.0).unwrap().serialize(out)
        }
    }

    impl<'de> Deserialize<'de> for Json {
        fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
            String::deserialize(input).map(|it| Self(serde_json::from_str(&it).unwrap()))
        }
    }

    let command = Json((0..20).zip(5..).collect());
    assert_eq!(read(&command), Ok(command));
}
