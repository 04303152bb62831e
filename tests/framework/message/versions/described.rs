//! Clients that follow a `.proto` file, and servers with Rust types.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use blixard_rpc::{
    Code, Json, Memory, Result, Router, Status, Streaming,
    call::{Body, Request},
    iroh_service, message,
    transcode::{
        Caller, descriptors,
        prost_reflect::{DescriptorPool, MethodDescriptor},
    },
};
use bytes::Bytes;

#[message]
#[allow(
    clippy::enum_variant_names,
    reason = "a prefix in the name is the case under test"
)]
enum Scope {
    Everything,
    ScopeOfHTTPServers,
    Temporary,
}

#[message]
#[within(Odd)]
enum State {
    StateOfTheArt,
    Plain,
}

#[message]
enum Target {
    HTTPServer(String),
    Scope { scope: Scope },
    Odd { odd: Box<Odd> },
    Nowhere,
}

/// Fields whose names or types differ between Rust and the `.proto` file.
#[message]
struct Odd {
    r#type: u128,
    _unused: Json<u8>,
    state: State,
    pair: (u8, Option<Vec<String>>),
    range: Range<u16>,
    outcome: Result<Duration, String>,
    set: BTreeSet<u32>,
    by_bytes: BTreeMap<Vec<u8>, Target>,
    #[convert(serde)]
    any: serde_json::Value,
    #[prost]
    mask: Option<prost_types::FieldMask>,
}

#[iroh_service(package = "files.v1")]
trait Files {
    async fn put(&self, _key: String, _value: String) -> Result<()> {
        ran()
    }
    async fn delete(&self, _scope: Scope) -> Result<Vec<Scope>> {
        ran()
    }
    async fn odd(&self, _odd: Odd) -> Result<Option<Odd>> {
        ran()
    }
    async fn watch(&self, _target: Target) -> Result<Streaming<Target>> {
        ran()
    }
    async fn upload(&self, _sizes: Streaming<u8>) -> Result<Duration> {
        ran()
    }
    async fn find(&self, _name: String) -> Result<()> {
        ran()
    }
    async fn rename(&self, #[renamed_from("path")] _name: String, _force: bool) -> Result<()> {
        ran()
    }
}

impl Files for () {}

fn ran<T>() -> Result<T> {
    Err(Status::aborted("the handler has run"))
}

async fn call(caller: &Caller, method: &MethodDescriptor) -> Status {
    let server = Memory::new(Router::from(FilesServer::new(())));
    let path = format!("/files.v1.Files/{}", method.name());
    let request = Request::by_path(path, Body::one(Bytes::new()));
    caller.call(&server, request).await.map(drop).unwrap_err()
}

fn method_of(input: &str, name: &str) -> MethodDescriptor {
    let source = format!(
        "syntax = 'proto3'; package files.v1; {input} message Nothing {{}} service Files {{ rpc {name}(Input) returns (Nothing); }}"
    );
    let file = protox::file::File::from_source("files.proto", &source).unwrap();
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_proto(file.into()).unwrap();
    let service = pool.get_service_by_name("files.v1.Files").unwrap();
    service.methods().next().unwrap()
}

#[tokio::test]
async fn the_file_of_the_server_is_accepted() {
    let pool = descriptors(&[FilesService::descriptor()]).unwrap();
    for method in pool
        .get_service_by_name("files.v1.Files")
        .unwrap()
        .methods()
    {
        let status = call(&Caller::new(&method), &method).await;
        assert_ne!(status.code(), Code::FailedPrecondition, "{status}");
    }
}

#[tokio::test]
async fn numbers_that_follow_from_the_order_are_checked_by_name() {
    let scope = |values| format!("enum Scope {{ {values} }} message Input {{ Scope scope = 1; }}");
    let fields = |fields| format!("message Input {{ {fields} }}");
    for (name, input, says) in [
        (
            "Put",
            fields("string value = 1; string key = 2;"),
            "`Input.key: string = 2`",
        ),
        (
            "Put",
            fields("string key = 1; string comment = 2;"),
            "the names differ",
        ),
        ("Put", fields("string Key = 1; bool newer = 3;"), "has run"),
        ("Put", fields("sint32 key = 1;"), "the wire formats differ"),
        ("Find", fields("string value = 1;"), "has run"),
        ("Find", fields("string owner = 1;"), "the names differ"),
        ("Rename", fields("string path = 1;"), "has run"),
        (
            "Delete",
            scope("SCOPE_EVERYTHING = 0; TEMPORARY = 2; SCOPE_NEWER = 3;"),
            "has run",
        ),
        (
            "Delete",
            scope("SCOPE_TEMPORARY = 0; SCOPE_EVERYTHING = 2;"),
            "`Scope.EVERYTHING = 2`",
        ),
    ] {
        let method = method_of(&input, name);
        let status = call(&Caller::new(&method), &method).await;
        assert!(status.message().contains(says), "{input}: {status}");
    }
}

#[tokio::test]
async fn a_schema_without_room_is_compared_in_part() {
    let flags = String::from_iter((1..50).map(|at| format!("bool flag{at} = {at};")));
    let types = String::from_iter((10..110).map(|at| format!("message Inner{at} {{ {flags} }}")));
    let inner = String::from_iter((10..110).map(|at| format!("Inner{at} inner{at} = {at};")));
    for (first, says) in [
        ("key", "has run"),
        ("value", "`FilesPutRequest.key: string = 1`"),
    ] {
        let input = format!("{types} message Input {{ string {first} = 1; {inner} }}");
        let method = method_of(&input, "Put");
        let status = call(&Caller::new(&method), &method).await;
        assert!(status.message().contains(says), "{status}");
    }
}
