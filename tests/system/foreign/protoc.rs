//! protoc accepts the files of services whose names have another meaning in protobuf.

#![allow(dead_code, non_camel_case_types, reason = "only the schemas are used")]

use std::{collections::HashMap, fs, process::Command, time::Duration};

use blixard_harness::{folder::Folder, tools};
use blixard_rpc::{Json, Result, iroh_service, message};
use blixard_rpc_schema::Golden;
use prost::Message as _;
use prost_types::FileDescriptorSet;

#[message]
struct stream {}

#[message]
struct optional {}

#[message]
struct string {}

#[message]
struct LabelsEntry {}

#[message]
struct Titles {
    a: optional,
    b: string,
    c: LabelsEntry,
    labels: HashMap<String, LabelsEntry>,
    google: Duration,
}

#[message]
enum Choice {
    Kind,
    Variant,
    Titles { all: Titles },
}

#[iroh_service(package = "a.google.v1")]
trait Awkward {
    #[doc = "Control characters: \0 \u{1} */"]
    async fn titles(&self, request: stream) -> Result<Titles>;
    async fn choose(&self, all: Vec<Choice>) -> Result<HashMap<u32, Json<u8>>>;
}

#[test]
fn protoc_reads_the_intended_types() {
    if !tools::installed("protoc") {
        return;
    }
    let folder = Folder::new("protoc");
    let golden = Golden::compare(folder.path(), &[AwkwardService::descriptor()]).unwrap();
    golden.write().unwrap();
    let mut protoc = Command::new("protoc");
    protoc
        .current_dir(folder.path())
        .arg("-oset")
        .args(golden.changed());
    let output = protoc.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let set = FileDescriptorSet::decode(&*fs::read(folder.path().join("set")).unwrap()).unwrap();
    let titles = set.file[0]
        .message_type
        .iter()
        .find(|it| it.name() == "Titles")
        .unwrap();
    let types: Vec<_> = titles
        .field
        .iter()
        .map(|it| it.type_name().trim_start_matches(".a.google.v1."))
        .collect();
    assert_eq!(
        types,
        [
            "optional",
            "string",
            "LabelsEntry",
            "Titles.LabelsEntry",
            ".google.protobuf.Duration"
        ]
    );
}
