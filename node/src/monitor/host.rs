//! [`Host`]: metrics of the process and of its disk.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use blixard_rpc::observe::Family;
use rustix::{
    fs::{StatVfs, statvfs},
    process::{Resource, getrlimit},
};
use tokio::{sync::Mutex, task::spawn_blocking, time::timeout};

use crate::{certificates::Holder, program::VERSION};

pub(crate) struct Host {
    /// The data folder. The lock lets only one thread wait for a disk that does not respond.
    data: Arc<Mutex<PathBuf>>,
    started_unix_seconds: u64,
    certificates: Holder,
}

impl Host {
    pub(crate) fn new(data: PathBuf, certificates: Holder) -> Self {
        Self {
            certificates,
            data: Arc::new(Mutex::new(data)),
            started_unix_seconds: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        }
    }

    /// Appends the metrics. Those of the process have the names that the client libraries of Prometheus use.
    pub(crate) async fn write(&self, out: &mut String) {
        let disk = timeout(DISK_PATIENCE, self.disk()).await.ok().flatten();
        let bytes = |blocks: fn(&StatVfs) -> u64| {
            disk.as_ref()
                .map(|it| blocks(it).saturating_mul(it.f_frsize))
        };
        let files = fs::read_dir("/proc/self/fd")
            .ok()
            .map(|it| it.count() as u64);
        for (name, help, value) in [
            (
                "blixard_node_disk_free_bytes",
                "Free space on the disk of the data folder.",
                bytes(|it| it.f_bavail),
            ),
            (
                "blixard_node_disk_size_bytes",
                "Size of the disk of the data folder.",
                bytes(|it| it.f_blocks),
            ),
            (
                "blixard_node_certificate_expiry_time_seconds",
                "End of the validity of the TLS certificate, since 1970.",
                self.certificates
                    .expiry()
                    .and_then(|it| Some(it.duration_since(UNIX_EPOCH).ok()?.as_secs())),
            ),
            (
                "process_start_time_seconds",
                "Time at which the node started, since 1970.",
                Some(self.started_unix_seconds),
            ),
            (
                "process_resident_memory_bytes",
                "Memory of the node, without its machines.",
                resident_bytes(),
            ),
            (
                "process_open_fds",
                "Number of open files and sockets.",
                files,
            ),
            (
                "process_max_fds",
                "Limit of open files and sockets.",
                getrlimit(Resource::Nofile).current,
            ),
        ] {
            let mut family = Family::gauge(out, name, help);
            if let Some(value) = value {
                family.put(&[], value);
            }
        }
        Family::gauge(
            out,
            "blixard_node_build_info",
            "Version of the node; always 1.",
        )
        .put(&[("version", &VERSION)], 1);
    }

    async fn disk(&self) -> Option<StatVfs> {
        let data = Arc::clone(&self.data).lock_owned().await;
        spawn_blocking(move || statvfs(&*data).ok()).await.ok()?
    }
}

fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

const DISK_PATIENCE: Duration = Duration::from_secs(1);
