//! Edits between the forms that share their bytes, but not their meaning.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeFrom, RangeInclusive, RangeTo},
};

use blixard_rpc::{Code, Memory, Result, iroh_service, message, schema::file_descriptor_set};
use blixard_rpc_schema::{Whom, compare};

#[message]
#[derive(PartialEq, Eq, PartialOrd, Ord)]
#[proto_name("Color")]
enum Before {
    Red,
    Green,
}

#[message]
#[derive(PartialEq, Eq, PartialOrd, Ord)]
#[proto_name("Color")]
enum After {
    Green,
    Red,
}

#[message]
struct Blob {
    content: Vec<u8>,
}

macro_rules! edits {
    ($($name:ident: $old:ty => $new:ty,)*) => {
        #[iroh_service(name = "Edits", serde)]
        trait Old {
            $(async fn $name(&self) -> Result<$old>;)*
        }

        #[iroh_service(name = "Edits")]
        trait New {
            $(async fn $name(&self) -> Result<$new> {
                Err(blixard_rpc::Status::aborted("the handler ran"))
            })*
        }

        #[tokio::test]
        async fn edits_that_change_the_meaning_are_refused() {
            let client = OldClient::new(Memory::new(NewServer::new(())));
            $(assert_eq!(client.$name().await.err().unwrap().code(), Code::FailedPrecondition, stringify!($name));)*
        }
    };
}

edits! {
    inclusive: Range<u8> => RangeInclusive<u8>,
    other_end: RangeFrom<u8> => RangeTo<u8>,
    digits: String => u128,
    longer: (u8, u8) => (u8, u8, u8),
    keys: BTreeMap<Before, u8> => BTreeMap<After, u8>,
    cbor: serde_json::Value => Option<Blob>,
}

impl New for () {}

#[test]
fn the_check_of_proto_files_agrees() {
    let [old, new] = [OldService::descriptor(), NewService::descriptor()]
        .map(|it| file_descriptor_set(&[it]).unwrap());
    let mut breaks = compare(&old, &new);
    breaks.retain(|it| it.whom == Whom::Running);
    for place in ["Inclusive", "OtherEnd", "Longer", "Color", "Cbor"] {
        assert!(
            breaks.iter().any(|it| it.place.contains(place)),
            "{place} in {breaks:#?}"
        );
    }
}
