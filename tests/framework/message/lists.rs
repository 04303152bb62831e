//! Sets, queues, arrays, shared values and nested lists, compared with prost.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    sync::Arc,
};

use blixard_rpc::{Code, Memory, Message, Result, codec::Codec, iroh_service, message};

use super::{CODECS, encode};

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Lists {
    sorted: BTreeSet<u32>,
    hashed: HashSet<String>,
    queue: VecDeque<u32>,
    point: [u32; 2],
    maybe: Option<Vec<u32>>,
    by_name: BTreeMap<String, BTreeSet<u32>>,
    rows: Vec<Vec<u32>>,
    shared: Option<Arc<Self>>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Stock {
    #[prost(uint32, repeated, tag = "1")]
    sorted: Vec<u32>,
    #[prost(string, repeated, tag = "2")]
    hashed: Vec<String>,
    #[prost(uint32, repeated, tag = "3")]
    queue: Vec<u32>,
    #[prost(message, optional, tag = "4")]
    point: Option<ListOfU32>,
    #[prost(message, optional, tag = "5")]
    maybe: Option<ListOfU32>,
    #[prost(btree_map = "string, message", tag = "6")]
    by_name: BTreeMap<String, ListOfU32>,
    #[prost(message, repeated, tag = "7")]
    rows: Vec<ListOfU32>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ListOfU32 {
    #[prost(uint32, repeated, tag = "1")]
    values: Vec<u32>,
}

fn list(values: &[u32]) -> ListOfU32 {
    ListOfU32 {
        values: values.to_vec(),
    }
}

fn sample() -> Lists {
    Lists {
        sorted: [300, 0].into(),
        hashed: [String::new()].into(),
        queue: [2, 1].into(),
        point: [0, 7],
        maybe: Some(vec![]),
        by_name: [("a".into(), [5].into()), ("b".into(), [].into())].into(),
        rows: vec![vec![], vec![1, 2]],
        shared: None,
    }
}

fn convert<T: Message>(codec: Codec, from: &impl Message) -> Result<T> {
    T::decode(codec, encode(from, codec))
}

#[test]
fn values_survive_both_codecs_and_have_the_bytes_of_prost() {
    let outer = Lists {
        shared: Some(Arc::new(sample())),
        ..Lists::default()
    };
    for codec in CODECS {
        assert_eq!(convert::<Lists>(codec, &outer).unwrap(), outer);
    }
    let mut stock = Stock {
        sorted: vec![0, 300],
        hashed: vec![String::new()],
        queue: vec![2, 1],
        point: Some(list(&[0, 7])),
        maybe: Some(list(&[])),
        by_name: [("a".into(), list(&[5])), ("b".into(), list(&[]))].into(),
        rows: vec![list(&[]), list(&[1, 2])],
    };
    assert_eq!(
        encode(&sample(), Codec::Protobuf),
        encode(&stock, Codec::Protobuf)
    );
    stock.sorted.push(0);
    assert_eq!(convert::<Lists>(Codec::Protobuf, &stock).unwrap(), sample());
    assert_eq!(
        convert::<Lists>(Codec::Protobuf, &()).unwrap(),
        Lists::default()
    );
}

#[message]
#[derive(Debug, PartialEq)]
struct Places {
    #[convert(Vec<String>)]
    converted: Box<[String]>,
    pointer: Arc<Vec<String>>,
    named: Names,
    choice: Choice,
}

#[message]
#[derive(Debug, PartialEq)]
struct Names(BTreeSet<String>);

#[message]
#[derive(Debug, PartialEq)]
enum Choice {
    Nothing,
    Some([String; 2]),
}

#[test]
fn a_list_keeps_all_values_wherever_a_value_can_stand() {
    let two = || ["a", "b"].map(String::from);
    let places = Places {
        converted: two().into(),
        pointer: Arc::new(two().into()),
        named: Names(two().into()),
        choice: Choice::Some(two()),
    };
    for codec in CODECS {
        assert_eq!(convert::<Places>(codec, &places).unwrap(), places);
    }
}

#[message]
struct Pair {
    values: [u32; 2],
}

#[message]
#[derive(Debug)]
struct Triple {
    values: [u32; 3],
}

#[message]
struct Counted {
    empty: Vec<Narrow>,
}

#[message]
#[derive(Clone)]
struct Narrow {
    value: Option<u32>,
}

#[message]
#[derive(Debug)]
struct Sets {
    wide: BTreeSet<Wide>,
}

#[message]
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Wide {
    value: Option<[u64; 1024]>,
}

#[test]
fn a_wrong_length_and_too_much_memory_are_errors() {
    for codec in CODECS {
        let status = convert::<Triple>(codec, &Pair { values: [1, 2] }).unwrap_err();
        assert!(
            status.message().contains("2 values instead of 3"),
            "{status}"
        );
    }
    let many = Counted {
        empty: vec![Narrow { value: None }; 100_000],
    };
    assert_eq!(
        convert::<Sets>(Codec::Postcard, &many).unwrap_err().code(),
        Code::ResourceExhausted
    );
    // Protobuf announces no number, and the duplicates need no memory.
    assert_eq!(
        convert::<Sets>(Codec::Protobuf, &many).unwrap().wide.len(),
        1
    );
}

#[iroh_service(package = "lists.v1")]
trait Lister {
    async fn group(&self, lists: Arc<Lists>) -> Result<Option<Vec<Lists>>> {
        Ok(Some(vec![Arc::unwrap_or_clone(lists)]))
    }

    async fn sort(&self, numbers: VecDeque<u32>) -> Result<BTreeSet<u32>> {
        Ok(numbers.into_iter().collect())
    }
}

impl Lister for () {}

#[tokio::test]
async fn they_are_arguments_and_results_with_a_valid_schema() {
    let client = ListerClient::new(Memory::new(ListerServer::new(())));
    assert_eq!(
        client.group(Arc::new(sample())).await.unwrap(),
        Some(vec![sample()])
    );
    assert_eq!(client.sort([2, 1, 2].into()).await.unwrap(), [1, 2].into());
    let set = blixard_rpc::schema::file_descriptor_set(&[ListerService::descriptor()]).unwrap();
    protox::prost_reflect::DescriptorPool::from_file_descriptor_set(set).unwrap();
    let text = ListerService::descriptor().proto().unwrap();
    for line in [
        "repeated uint32 sorted = 1;",
        "map<string, ListOfU32> by_name = 6;",
        "message ListOfLists {",
    ] {
        assert!(text.contains(line), "{text}");
    }
}
