//! Compares `depot.proto`, from which tonic's clients and servers are generated, with the schema that the trait prints.
//!
//! `UPDATE=1 cargo test-framework --test framework interop::schema` writes the file.

use std::{env, fs, path::Path};

use crate::transport::grpc::interop::service::DepotService;

#[test]
fn the_trait_prints_the_checked_in_proto() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("transport/grpc/interop/depot.proto");
    let printed = DepotService::descriptor().proto().unwrap();
    if env::var_os("UPDATE").is_some() {
        fs::write(&path, &printed).unwrap();
    }
    assert_eq!(
        fs::read_to_string(&path).unwrap(),
        printed,
        "transport/grpc/interop/depot.proto differs from the schema that the trait prints; UPDATE=1 writes the file"
    );
}
