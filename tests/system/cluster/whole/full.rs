//! A node whose disk is full when it is stopped.

use std::{process::Stdio, time::Duration};

use blixard_harness::folder::Folder;
use blixard_node::admin::{
    init,
    status::{self, Admin},
};
use blixard_node::{
    READY,
    replica::api::{KvError, Node as _, NodeClient},
};
use blixard_rpc::{CallOptions, Code};
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    time::timeout,
};

use super::patiently;

/// A limit for the size of files has the same effect as a full disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_while_its_disk_is_full() {
    let folder = Folder::new("full");
    init::init(folder.path(), 1).unwrap();
    // The shell makes the node ignore the signal that ends a process when a file exceeds the limit.
    let mut node = Command::new("sh")
        .args(["-c", "trap '' XFSZ; exec \"$0\" \"$@\""])
        .arg(env!("CARGO_BIN_EXE_whole_node"))
        .arg(folder.path())
        .arg("1")
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines();
    let first = patiently(lines.next_line()).await.unwrap();
    assert_eq!(first.as_deref(), Some(READY));
    status::begin(folder.path()).await.unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let client = NodeClient::new(admin.channels[&1].clone());
    let put = async |key: &str| {
        let options = CallOptions::new().deadline(Duration::from_secs(5));
        client.with(options).put(key.into(), "value".into()).await
    };
    put("before").await.unwrap();

    let pid = Pid::from_raw(node.id().unwrap() as i32).unwrap();
    let limit = Rlimit {
        current: Some(4096),
        maximum: None,
    };
    prlimit(Some(pid), Resource::Fsize, limit).unwrap();
    let refused = loop {
        match put("after").await {
            Err(KvError::Other(status)) if status.code() == Code::ResourceExhausted => {
                break status;
            }
            // The first write waits for space until its deadline.
            Ok(_) | Err(_) => {}
        }
    };
    assert!(refused.message().contains("make room"), "{refused}");
    kill_process(pid, Signal::TERM).unwrap();
    let stopped = timeout(Duration::from_secs(30), node.wait()).await;
    let stopped = stopped.expect("the node waits for space").unwrap();
    assert!(stopped.success(), "{stopped}");
}
