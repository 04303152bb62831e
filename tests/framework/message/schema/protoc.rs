//! The check of a schema rejects names that protoc would reject.

#![allow(dead_code, reason = "only the schema is used")]

use blixard_harness::folder::Folder;
use blixard_rpc::{Result, iroh_service};
use blixard_rpc_schema::Golden;

#[iroh_service(package = "a.v1")]
trait Alike {
    async fn set(&self, hostname: String, host_name: String) -> Result<()>;
}

/// protoc 3.21 compares the names of fields without case and underscores.
#[test]
fn the_check_rejects_names_that_protoc_confuses() {
    let folder = Folder::new("protoc");
    let error = Golden::compare(folder.path(), &[AlikeService::descriptor()])
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("protoc would reject") && error.contains("host_name"),
        "{error}"
    );
}
