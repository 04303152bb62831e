//! Other users of the machine cannot access the files of a node.

use std::{env, fs, os::unix::fs::MetadataExt as _, path::Path, process};

use blixard_node::{admin::init::init, node::Node};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_members_follow_the_section_dual() {
    use std::{net::UdpSocket, time::Duration};

    use blixard_node::{cluster::dialler::Dialler, config::NodeConfig};
    use blixard_rpc::reflection::ReflectionClient;

    let (_folder, nodes) = crate::cluster("dual", 1, |text| text).await;
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let endpoint = blixard_harness::net::endpoint().await;
    // The first call waits for the first probe of iroh, which gets no answer, before it uses gRPC.
    for (section, patience, is_answered) in
        [("", 30, true), ("[dual]\nprobe_timeout = '1h'", 3, false)]
    {
        crate::edit(&nodes[0].file, |text| format!("{text}\n{section}"));
        let config = NodeConfig::load(&nodes[0].file).unwrap();
        let mut member = config.members[0].clone();
        member.iroh = Some(silent.local_addr().unwrap());
        let channel = Dialler::new(&config, Some(&endpoint))
            .unwrap()
            .connect(&member)
            .unwrap();
        let mut client = ReflectionClient::new(channel);
        let answer = tokio::time::timeout(Duration::from_secs(patience), client.services()).await;
        assert_eq!(answer.is_ok(), is_answered, "{section}: {answer:?}");
    }
}
