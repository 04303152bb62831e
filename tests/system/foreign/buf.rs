//! Checks generated `.proto` files with the linter, the formatter and the compatibility check of `buf`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use blixard_harness::tools::{find, root};
use blixard_rpc::schema::{ServiceDescriptor, file_descriptor_set};
use prost::Message as _;

use super::named::StockService;

/// Uses the rules in `services/proto/buf.yaml`, which lists and explains the exceptions from the default rules.
#[test]
fn the_schemas_of_services() {
    let Some(buf) = buf() else { return };
    let folder = root().join("services/proto");
    check(&buf, &folder, &["lint"]);
    check(&buf, &folder, &["format", "--diff", "--exit-code"]);
}

/// Uses the default rules. All names that the macros derive must satisfy them.
#[test]
fn a_service_with_good_names() {
    let Some(buf) = buf() else { return };
    let folder = Written::new("named", &[StockService::descriptor()]);
    check(&buf, &folder.0, &["lint"]);
    check(&buf, &folder.0, &["format", "--diff", "--exit-code"]);
}

/// Checks the format of a file with every feature of messages.
#[test]
fn the_form_of_all_that_can_be_printed() {
    let Some(buf) = buf() else { return };
    let folder = root().join("tests/framework/message");
    check(
        &buf,
        &folder,
        &["format", "kitchen.proto", "--diff", "--exit-code"],
    );
}

/// The descriptor set for reflection is complete, and describes the same schema as the text.
#[test]
fn the_descriptor_set_is_read_too() {
    let Some(buf) = buf() else { return };
    let services = [StockService::descriptor()];
    let folder = Written::new("set", &services);
    let set = file_descriptor_set(&services).unwrap().encode_to_vec();
    fs::write(folder.0.join("set.binpb"), set).unwrap();
    // Both schemas must be compatible with each other.
    check(
        &buf,
        &folder.0,
        &["breaking", "set.binpb", "--against", "."],
    );
    check(
        &buf,
        &folder.0,
        &["breaking", ".", "--against", "set.binpb"],
    );
}

fn buf() -> Option<PathBuf> {
    find("BUF", "node/node_modules/.bin/buf")
}

#[track_caller]
fn check(buf: &Path, folder: &Path, arguments: &[&str]) {
    let output = Command::new(buf)
        .args(arguments)
        .current_dir(folder)
        .output()
        .unwrap_or_else(|error| panic!("cannot run {}: {error}", buf.display()));
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "buf {}, in {}:\n{}",
        arguments.join(" "),
        folder.display(),
        String::from_utf8_lossy(&said)
    );
}

/// Temporary folder with the `.proto` files of services, which is deleted on drop.
struct Written(PathBuf);

impl Written {
    fn new(name: &str, services: &[&ServiceDescriptor]) -> Self {
        let folder = env::temp_dir().join(format!("blixard-buf-{name}-{}", std::process::id()));
        let written = blixard_rpc_schema::Golden::compare(&folder, services).unwrap();
        written.write().unwrap();
        Self(folder)
    }
}

impl Drop for Written {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
