//! [`Sources`]: all metrics of a node in the Prometheus text format. The folder `monitoring/` contains a dashboard
//! and alerts for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use blixard_raft_transport::Transport;
use blixard_rpc::observe::{Family, Metrics};
use blixard_services::{
    image::ImageHost,
    node::{Components, ServingState},
    status::{ClusterSource, Connections, PathKind, PeerSource, RaftRole},
    vm::{Qemu, VmHost},
};
use iroh_metrics::Registry;

use super::{
    carried::Carried,
    inventory::{self, STATES, has_problem, image_state_name, state_name},
};

/// Sources of the metrics.
pub(crate) struct Sources {
    /// Reloads of the configuration file.
    pub reloads: Arc<Reloads>,
    /// Calls.
    pub calls: Metrics,
    /// Calls by transport.
    pub carried: Carried,
    /// Components of the node.
    pub components: Components,
    /// Connections over iroh.
    pub connections: Connections,
    /// Metrics of the iroh endpoint, if there is one.
    pub iroh: Option<Registry>,
    /// Messages of Raft.
    pub transport: Transport,
    /// The Raft engine.
    pub cluster: Box<dyn ClusterSource>,
    /// Machines, if the node runs any.
    pub machines: Option<VmHost<Qemu>>,
    /// Disk images, if the node offers any.
    pub images: Option<ImageHost>,
}

/// Number of reloads of the configuration file.
#[derive(Debug, Default)]
pub(crate) struct Reloads {
    done: AtomicU64,
    refused: AtomicU64,
    last_was_refused: AtomicBool,
}

impl Reloads {
    /// Records a reload and whether it was applied.
    pub(crate) fn note(&self, done: bool) {
        let count = if done { &self.done } else { &self.refused };
        count.fetch_add(1, Relaxed);
        self.last_was_refused.store(!done, Relaxed);
    }

    fn write(&self, out: &mut String) {
        let mut family = Family::counter(
            out,
            "blixard_node_reloads_total",
            "Number of reloads of the configuration file, by outcome.",
        );
        for (outcome, count) in [("done", &self.done), ("refused", &self.refused)] {
            family.put(&[("outcome", &outcome)], count.load(Relaxed));
        }
        let mut family = Family::gauge(
            out,
            "blixard_node_last_reload_refused",
            "Whether the last reload was refused, 1 or 0.",
        );
        family.put(&[], u8::from(self.last_was_refused.load(Relaxed)));
    }
}

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").finish_non_exhaustive()
    }
}

impl Sources {
    /// Returns all metrics in the [Prometheus text
    /// format](https://prometheus.io/docs/instrumenting/exposition_formats/), version 0.0.4.
    /// Without `shows_names`, a machine appears under its UUID.
    pub(crate) async fn render(&self, shows_names: bool) -> String {
        let mut out = self.calls.render();
        self.reloads.write(&mut out);
        self.carried.write(&mut out);
        out += &self.transport.metrics();
        self.components(&mut out);
        self.engine(&mut out);
        self.connections(&mut out);
        if let Some(machines) = &self.machines {
            count_machines(machines, shows_names, &mut out).await;
        }
        if let Some(images) = &self.images {
            count_images(images, &mut out).await;
        }
        if let Some(iroh) = &self.iroh {
            write_iroh(iroh, &mut out);
        }
        out
    }

    fn components(&self, out: &mut String) {
        let view = self.components.view();
        let serves = |state| u8::from(state != ServingState::NotServing);
        let mut family = Family::gauge(
            out,
            "blixard_node_serving",
            "Whether the node serves, 1 or 0.",
        );
        family.put(&[], serves(view.state));
        let mut family = Family::gauge(
            out,
            "blixard_node_component_serving",
            "Whether a component of the node serves, 1 or 0.",
        );
        for part in &view.components {
            family.put(&[("component", &part.name)], serves(part.state));
        }
        let mut family = Family::gauge(
            out,
            "blixard_node_component_degraded",
            "Whether a component serves but has a problem, 1 or 0.",
        );
        for part in &view.components {
            let degraded = u8::from(part.state == ServingState::Degraded);
            family.put(&[("component", &part.name)], degraded);
        }
    }

    fn engine(&self, out: &mut String) {
        let Ok(raft) = self.cluster.raft() else {
            return;
        };
        for (name, help, value) in [
            (
                "blixard_raft_term",
                "Current term of this member.",
                Some(raft.term),
            ),
            (
                "blixard_raft_stopped",
                "Whether an error has stopped the engine, 1 or 0.",
                Some(u64::from(!raft.stopped.is_empty())),
            ),
            (
                "blixard_raft_is_leader",
                "Whether this member is the leader, 1 or 0.",
                Some(u64::from(raft.role == RaftRole::Leader)),
            ),
            (
                "blixard_raft_has_leader",
                "Whether this member knows a leader, 1 or 0.",
                Some(u64::from(raft.leader.is_some())),
            ),
            (
                "blixard_raft_last_index",
                "Index of the last entry in the log.",
                raft.last_index,
            ),
            (
                "blixard_raft_committed_index",
                "Index of the last entry that is known to be committed.",
                raft.committed_index,
            ),
            (
                "blixard_raft_applied_index",
                "Index of the last entry that was applied to the state.",
                raft.applied_index,
            ),
            (
                "blixard_raft_log_entries",
                "Number of entries in the log.",
                Some(raft.log_entries),
            ),
        ] {
            let mut family = Family::gauge(out, name, help);
            if let Some(value) = value {
                family.put(&[], value);
            }
        }
        let mut family = Family::gauge(
            out,
            "blixard_raft_replication_lag_entries",
            "Number of entries by which another member is behind; only on the leader.",
        );
        for replica in &raft.replicas {
            family.put(&[("peer", &replica.id)], replica.lag_entries);
        }
    }

    fn connections(&self, out: &mut String) {
        let peers = self.connections.peers();
        let mut counts = BTreeMap::from([("direct", 0), ("relayed", 0), ("other", 0)]);
        for peer in &peers {
            let selected = peer.paths.iter().find(|path| path.selected);
            let kind = match selected.map(|path| path.kind) {
                Some(PathKind::Direct) => "direct",
                Some(PathKind::Relayed) => "relayed",
                _ => "other",
            };
            *counts.entry(kind).or_default() += 1_u64;
        }
        let mut family = Family::gauge(
            out,
            "blixard_node_iroh_connections",
            "Open connections over iroh, by the kind of their path.",
        );
        for (kind, count) in counts {
            family.put(&[("path", &kind)], count);
        }
        // Only for members: other peers must not be able to create new time series.
        let mut family = Family::gauge(
            out,
            "blixard_node_member_round_trip_seconds",
            "Round-trip time to another member over iroh, on the path in use.",
        );
        let members = self
            .cluster
            .cluster()
            .map(|it| it.members)
            .unwrap_or_default();
        for member in members {
            let paths = peers.iter().filter(|it| it.key == member.key);
            let mut paths = paths.flat_map(|it| &it.paths).filter(|it| it.selected);
            if let Some(round_trip) = paths.find_map(|it| it.round_trip) {
                family.put(&[("peer", &member.id)], round_trip.as_secs_f64());
            }
        }
    }
}

async fn count_machines(machines: &VmHost<Qemu>, shows_names: bool, out: &mut String) {
    let mut states: BTreeMap<&str, u64> = STATES.iter().map(|(_, name)| (*name, 0)).collect();
    let machines = inventory::machines(machines).await;
    let recoveries: u64 = machines.iter().map(|vm| u64::from(vm.recoveries)).sum();
    let mut family = Family::gauge(
        out,
        "blixard_vm_problem",
        "Machines that have failed, do not answer, or were paused without a request; always 1.",
    );
    for vm in &machines {
        let state = state_name(vm.state);
        *states.entry(state).or_default() += 1;
        if has_problem(vm) {
            family.put(
                &[
                    ("machine", if shows_names { &vm.name } else { &vm.uuid }),
                    ("state", &state),
                ],
                1,
            );
        }
    }
    let mut family = Family::gauge(
        out,
        "blixard_vm_machines",
        "Number of machines on the node, by state.",
    );
    for (state, count) in states {
        family.put(&[("state", &state)], count);
    }
    let mut family = Family::gauge(
        out,
        "blixard_vm_recoveries",
        "Number of recoveries of machines since each was last healthy.",
    );
    family.put(&[], recoveries);
}

async fn count_images(images: &ImageHost, out: &mut String) {
    let mut states = BTreeMap::from([("ready", 0), ("partial", 0), ("evicted", 0), ("changed", 0)]);
    let (mut shared_bytes, mut fetched_bytes) = (0, 0);
    for image in inventory::images(images).await {
        *states.entry(image_state_name(image.state)).or_default() += 1_u64;
        // An image with several names is counted once for each name.
        if image.file.is_empty() {
            fetched_bytes += image.here_bytes;
        } else {
            shared_bytes += image.here_bytes;
        }
    }
    let mut family = Family::gauge(
        out,
        "blixard_image_images",
        "Number of disk images on the node, by state.",
    );
    for (state, count) in states {
        family.put(&[("state", &state)], count);
    }
    let mut family = Family::gauge(
        out,
        "blixard_image_bytes",
        "Size of the available disk images, shared or fetched.",
    );
    family.put(&[("kind", &"shared")], shared_bytes);
    family.put(&[("kind", &"fetched")], fetched_bytes);
}

/// Appends the metrics of iroh. Its format, OpenMetrics, omits the suffix `_total` in the comments of a counter.
fn write_iroh(registry: &Registry, out: &mut String) {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = registry.encode_openmetrics_to_writer(&mut text);
    let counters = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
    let counters: BTreeSet<_> = counters.collect();
    for line in text.lines() {
        match line.strip_prefix("# ").and_then(|it| it.split(' ').nth(1)) {
            Some(name) if counters.contains(name) => {
                *out += &line.replacen(name, &format!("{name}_total"), 1)
            }
            _ => *out += line,
        }
        out.push('\n');
    }
}
