//! Other users of the machine cannot access the files of a node.

use std::{env, fs, os::unix::fs::MetadataExt as _, path::Path, process};

use blixard_node::{init::init, node::Node};

/// Checks the permissions of everything below `folder`, except for the content of images, which its folder protects, and the files of QEMU.
fn check(folder: &Path) -> usize {
    let mut checked = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let found = fs::symlink_metadata(&path).unwrap();
        assert_eq!(
            found.mode() & 0o077,
            0,
            "{} has the mode {:o}",
            path.display(),
            found.mode()
        );
        checked += 1;
        if found.is_dir() && !path.ends_with("contents") && !path.ends_with("run") {
            checked += check(&path);
        }
    }
    checked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_users_cannot_access_the_files_of_a_node() {
    let folder = env::temp_dir().join(format!("blixard-node-files-{}", process::id()));
    init(&folder, 1).unwrap();
    assert_eq!(fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);
    let node = Node::start(&folder.join("node-1.toml")).await.unwrap();
    let checked = check(&folder);
    assert!(checked > 15, "only {checked} files and folders were found");
    node.shut_down().await;
    fs::remove_dir_all(folder).unwrap();
}
