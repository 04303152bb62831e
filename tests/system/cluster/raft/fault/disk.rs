//! Disks that are full for a while.

use std::{path::PathBuf, time::Duration};

use blixard_node::replica::api::{KvError, Node as _};
use tokio::time::timeout;

use crate::raft::{
    Cluster,
    space::{run, tool},
};

/// A disk in memory that contains the folder of a node. It is visible in the mount namespace of the test only.
#[derive(Debug)]
pub(crate) struct Disk(PathBuf);

impl Disk {
    /// Creates an empty disk at this path.
    pub(crate) fn mount(path: PathBuf) -> Self {
        std::fs::create_dir_all(&path).unwrap();
        run(
            "mount",
            &format!("-t tmpfs -o mode=700,size={SIZE} none {}", path.display()),
        );
        Self(path)
    }

    /// Reduces the size of the disk to the space that is in use.
    fn fill(&self) {
        for _ in 0..1000 {
            let found = rustix::fs::statvfs(&self.0).unwrap();
            let used = (found.f_blocks - found.f_bfree) * found.f_frsize;
            // Fails if the node has written to the disk since.
            if self.resize(&used.to_string()) {
                return;
            }
        }
        panic!("the disk cannot shrink");
    }

    fn resize(&self, size: &str) -> bool {
        let size = format!("remount,size={size}");
        // The current options name the owner outside of the namespace, which only root can pass again.
        let resized = tool("mount")
            .args(["--options-mode", "ignore", "-o", &size])
            .arg(&self.0)
            .output();
        resized.unwrap().status.success()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The content of the disk disappears with the namespace.
            let copy = self.0.with_extension("disk");
            let _ = tool("cp").arg("-r").args([&self.0, &copy]).output();
        }
        let _ = tool("umount").arg("-l").arg(&self.0).output();
    }
}

impl Cluster<'_> {
    pub(super) async fn fill_disk(&self, node: u64) {
        let disk = self.disk(node);
        let full = self.client.node(node).unwrap();
        disk.fill();
        let filler = "x".repeat(256 * 1024);
        for attempt in 0.. {
            assert!(attempt < 200, "node {node} does not reject writes");
            // If the disk of a follower is full, the others still acknowledge writes.
            let _ = timeout(MOMENT, self.client.try_put("filler", &filler)).await;
            let rejected = full.put("rejected".to_owned(), String::new()).await;
            if let Err(KvError::Other(status)) = rejected
                && status.message().contains("make room on this disk")
            {
                break;
            }
        }
        assert!(disk.resize(SIZE), "the disk cannot grow");
    }

    fn disk(&self, node: u64) -> &Disk {
        let own = self.layout.own(node);
        let disk = self.disks.iter().find(|it| it.0 == own);
        disk.expect("the fault needs disks")
    }
}

const SIZE: &str = "1g";
const MOMENT: Duration = Duration::from_millis(200);
