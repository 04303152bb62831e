//! Probes that determine the health of a node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use blixard_raft_transport::Transport;
use blixard_rpc::transport::iroh::Endpoint;
use blixard_services::{
    image::ImageHost,
    node::{Components, Condition, Probe, Storage, Watched, Weight},
    vm::{Qemu, VmHost, backend::Hypervisor as _},
};
use tokio::task::{JoinHandle, spawn_blocking};

use super::distance::Distances;
use crate::{config::NodeConfig, folders::Folders, replica::Replica};

/// Adds the components of the node and starts their probes.
pub(crate) fn start(
    config: &NodeConfig,
    components: &Components,
    raft: impl Fn() -> Condition + Send + Sync + 'static,
    (transport, is_member, distances): (
        &Transport,
        impl Fn(u64) -> bool + Send + Sync + 'static,
        Distances,
    ),
    endpoint: Option<&Endpoint>,
    machines: Option<&VmHost<Qemu>>,
) -> Vec<Watched> {
    let storage = Storage::new(&config.node.data, config.node.low_disk_bytes);
    let mut watched = vec![
        components
            .add("storage", Weight::Essential)
            .watched(storage, LOOK),
    ];
    if let Some(machines) = machines {
        let probe = HypervisorProbe {
            qemu: Arc::clone(machines.hypervisor()),
            succeeded: None,
        };
        watched.push(
            components
                .add("hypervisor", Weight::Useful)
                .watched(probe, LOOK),
        );
    }
    let raft = move || std::future::ready(raft());
    watched.push(
        components
            .add("raft", Weight::Useful)
            .watched(raft, LOOK_OFTEN),
    );
    let (transport, endpoint) = (transport.clone(), endpoint.cloned());
    let transports = move || {
        let closed = endpoint.as_ref().is_some_and(Endpoint::is_closed);
        std::future::ready(if closed {
            Condition::NotServing("the endpoint of iroh is closed: start the node again".into())
        } else {
            // The transport also knows the former members that the configuration file lists.
            match (transport.condition_among(&is_member), distances.problem()) {
                (Condition::Serving, Some(far)) => Condition::Degraded(far),
                (Condition::Degraded(why), Some(far)) => {
                    Condition::Degraded(format!("{far}; {why}"))
                }
                (condition, _) => condition,
            }
        })
    };
    watched.push(
        components
            .add("transports", Weight::Useful)
            .watched(transports, LOOK_OFTEN),
    );
    watched
}

/// Adds the components `folders` and `disks`, which compare the storage with the records.
pub(crate) fn watch_storage(
    components: &Components,
    folders: Arc<Folders>,
    replica: Arc<Replica>,
    machines: Option<VmHost<Qemu>>,
    images: Option<ImageHost>,
) -> Vec<Watched> {
    let folders = Patient::new(move || {
        let (folders, replica) = (Arc::clone(&folders), Arc::clone(&replica));
        spawn_blocking(move || {
            let detached = folders.check_data().err();
            replica.set_detached(detached.clone());
            detached.or_else(|| folders.check_images().err())
        })
    });
    let disks = (machines.is_some() || images.is_some()).then(|| {
        Patient::new(move || {
            let (machines, images) = (machines.clone(), images.clone());
            tokio::spawn(async move {
                match survey(machines, images).await {
                    Ok(problems) => summary(&problems),
                    Err(status) => Some(format!("they cannot be checked: {}", status.message())),
                }
            })
        })
    });
    let disks = disks.map(|it| components.add(DISKS, Weight::Useful).watched(it, LOOK));
    disks
        .into_iter()
        .chain([components
            .add("folders", Weight::Essential)
            .watched(folders, 2 * LOOK_OFTEN)])
        .collect()
}

async fn survey(
    machines: Option<VmHost<Qemu>>,
    images: Option<ImageHost>,
) -> blixard_rpc::Result<Vec<String>> {
    let mut problems = Vec::new();
    if let Some(machines) = machines {
        problems.extend(machines.survey().await?);
    }
    if let Some(images) = images {
        problems.extend(images.survey().await?);
    }
    Ok(problems)
}

/// Name of the component that reports missing, replaced and unrecorded disks, and damaged images.
pub(crate) const DISKS: &str = "disks";

fn summary(problems: &[String]) -> Option<String> {
    match problems.split_at_checked(MAX_NAMED_PROBLEMS) {
        Some((first, rest @ [_, ..])) => {
            Some(format!("{}; and {} more", first.join("; "), rest.len()))
        }
        _ => Some(problems.join("; ")).filter(|it| !it.is_empty()),
    }
}

/// Probe whose task returns a problem. If a disk hangs, later probes wait for the same task, so that they do not use up the threads.
struct Patient<F> {
    begin: F,
    task: Option<JoinHandle<Option<String>>>,
}

impl<F> Patient<F> {
    const fn new(begin: F) -> Self {
        Self { begin, task: None }
    }
}

impl<F: FnMut() -> JoinHandle<Option<String>> + Send + 'static> Probe for Patient<F> {
    async fn probe(&mut self) -> Condition {
        let problem = self.task.get_or_insert_with(&mut self.begin).await;
        self.task = None;
        problem
            .unwrap_or_else(|it| Some(it.to_string()))
            .map_or(Condition::Serving, Condition::NotServing)
    }
}

/// Checks whether QEMU runs. Each check starts a process, so a successful result is reused for [`VALID`].
struct HypervisorProbe {
    qemu: Arc<Qemu>,
    succeeded: Option<Instant>,
}

impl Probe for HypervisorProbe {
    async fn probe(&mut self) -> Condition {
        if self.succeeded.is_some_and(|at| at.elapsed() < VALID) {
            return Condition::Serving;
        }
        let ready = self.qemu.ready().await;
        self.succeeded = ready.is_ok().then(Instant::now);
        Condition::from(ready)
    }
}

/// Number of problems with disks and images that the status of a node names at once.
const MAX_NAMED_PROBLEMS: usize = 100;

/// Interval of cheap probes.
const LOOK_OFTEN: Duration = Duration::from_millis(500);
/// Interval of the probes of the disk and of QEMU.
const LOOK: Duration = Duration::from_secs(5);
/// Time for which a successful check of QEMU is valid.
const VALID: Duration = Duration::from_secs(60);
