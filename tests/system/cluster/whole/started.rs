//! The start of a node: without optional services, and with a signal during the start.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    process::Stdio,
    time::Duration,
};

use blixard_harness::folder::Folder;
use blixard_node::READY;
use blixard_node::admin::init;
use blixard_services::image::{ImageFormat, Images, ImagesClient};
use rustix::{
    fs::OFlags,
    process::{Pid, Signal, kill_process},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use super::{Cluster, patiently};

/// Without a VM service, no machine uses the images, and all of them can be removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_without_machines_can_be_removed() {
    let is_other = |line: &&str| !line.starts_with("[vm]") && !line.starts_with("images = ");
    let change = |file: String| {
        let lines: Vec<&str> = file.lines().filter(is_other).collect();
        lines.join("\n")
    };
    let cluster = Cluster::start_as("images", 1, change).await;
    let images = ImagesClient::new(cluster.admin.channels[&1].clone());
    let base = || "base".to_owned();
    let shared = images.share(base(), "nano.elf".into(), ImageFormat::Raw, vec![]);
    let mut shared = shared.await.unwrap();
    while let Some(event) = patiently(shared.next()).await {
        event.unwrap();
    }
    let removed = images.remove(base(), String::new());
    assert!(patiently(removed).await.unwrap().changed);
}

/// The configuration file is a pipe at first. The node has begun to start when it opens the pipe, and continues when
/// the test has written the content.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_signal_during_the_start_does_not_stop_the_node() {
    let folder = Folder::new("started");
    init::init(folder.path(), 1).unwrap();
    let file = folder.path().join("node-1.toml");
    let whole = folder.path().join("whole");
    fs::rename(&file, &whole).unwrap();
    let made = Command::new("mkfifo").arg(&file).status().await;
    assert!(made.unwrap().success());
    let mut node = Command::new(env!("CARGO_BIN_EXE_whole_node"))
        .arg(folder.path())
        .arg("1")
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut pipe = OpenOptions::new();
    pipe.write(true)
        .custom_flags(OFlags::NONBLOCK.bits() as i32);
    let reads = async {
        loop {
            // The pipe can be opened for writing only while the node reads.
            match pipe.open(&file) {
                Ok(pipe) => return pipe,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    let mut pipe = patiently(reads).await;
    let pid = Pid::from_raw(node.id().unwrap() as i32).unwrap();
    kill_process(pid, Signal::HUP).unwrap();
    let text = fs::read(&whole).unwrap();
    // The node finds a regular file when it reads the configuration again.
    fs::rename(&whole, &file).unwrap();
    pipe.write_all(&text).unwrap();
    drop(pipe);
    let mut said = BufReader::new(node.stdout.take().unwrap()).lines();
    let first = patiently(said.next_line()).await.unwrap();
    assert_eq!(first.as_deref(), Some(READY));
}
