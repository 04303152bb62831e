//! Turns changes of the cluster, the components and the machines into events.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use blixard_services::{
    auth::redacted,
    node::{ComponentHealth, ServingState},
    status::{ClusterResponse, Reachability},
    vm::{Qemu, Vm, VmEvent, VmHost, Vms as _},
};
use tokio::time::{Instant, sleep};

use super::{
    events::Events,
    inventory::{has_problem, state_name},
    metrics::Sources,
};

/// Records events until the future is dropped.
pub(crate) async fn watch(sources: Arc<Sources>, events: Events) {
    let node = async {
        let (mut seen, started) = (Seen::default(), Instant::now());
        loop {
            if let Ok(cluster) = sources.cluster.cluster() {
                seen.cluster(&cluster, &events);
            }
            if started.elapsed() >= SETTLE {
                for component in sources.components.view().components {
                    seen.component(component, &events);
                }
            }
            sleep(INTERVAL).await;
        }
    };
    match &sources.machines {
        Some(host) => drop(tokio::join!(node, machines(host, &events))),
        None => node.await,
    }
}

/// The states that were recorded last.
#[derive(Default)]
struct Seen {
    /// Id and term.
    leader: Option<(u64, u64)>,
    is_lost: BTreeMap<u64, bool>,
    components: HashMap<String, ServingState>,
    storage_problem: Option<Instant>,
}

impl Seen {
    fn cluster(&mut self, cluster: &ClusterResponse, events: &Events) {
        if let Some(id) = cluster.leader
            && self.leader.replace((id, cluster.term)) != self.leader
        {
            events.record(
                "leader",
                false,
                &format!("member {id} is the leader in term {}", cluster.term),
            );
        }
        for member in &cluster.members {
            let (is_lost, state) = match member.reachable {
                Reachability::Reachable => (false, "reachable again"),
                Reachability::Unreachable => (true, "unreachable"),
                _ => continue,
            };
            if self.is_lost.insert(member.id, is_lost).unwrap_or(false) != is_lost {
                events.record(
                    "member",
                    is_lost,
                    &format!("member {} at {} is {state}", member.id, member.address),
                );
            }
        }
    }

    fn component(&mut self, component: ComponentHealth, events: &Events) {
        let ComponentHealth {
            name,
            state,
            reason,
            ..
        } = component;
        let seen = self
            .components
            .entry(name.clone())
            .or_insert(ServingState::Serving);
        // The first check of KVM can take longer than `SETTLE`.
        if *seen == state || reason.starts_with("it has not reported") {
            return;
        }
        let is_problem = state != ServingState::Serving;
        // A nearly full disk changes its state often, and may contain the log.
        if name == "storage" && is_problem {
            if self
                .storage_problem
                .is_some_and(|at| at.elapsed() < STORAGE_PAUSE)
            {
                return;
            }
            self.storage_problem = Some(Instant::now());
        }
        *seen = state;
        let text = match state {
            ServingState::Serving => format!("component {name} works again"),
            ServingState::Degraded => format!("component {name} is degraded: {reason}"),
            _ => format!("component {name} does not work: {reason}"),
        };
        events.record("component", is_problem, &text);
    }
}

async fn machines(host: &VmHost<Qemu>, events: &Events) {
    let mut seen = HashMap::new();
    // A stream ends if this task falls behind. The next stream begins with the current states.
    while let Ok(mut changes) = host.watch(None).await {
        let mut is_synced = false;
        while let Some(Ok(change)) = changes.next().await {
            match change.event {
                VmEvent::Synced => is_synced = true,
                VmEvent::Changed(vm) => {
                    let now = (vm.state, vm.recoveries);
                    let before = seen.insert(vm.name.clone(), now);
                    if before.is_some_and(|it| it.1 < vm.recoveries) {
                        events.record(
                            "recovery",
                            true,
                            &format!(
                                "machine {} is restarted automatically, attempt {}",
                                vm.name, vm.recoveries
                            ),
                        );
                    }
                    if before.map_or_else(|| is_synced || has_problem(&vm), |it| it.0 != vm.state) {
                        let shown = describe(&redacted(Vm::clone(&vm)));
                        events.record_redacted("machine", has_problem(&vm), &describe(&vm), &shown);
                    }
                }
                VmEvent::Removed(name) => {
                    seen.remove(&name);
                    events.record("machine", false, &format!("machine {name}: deleted"));
                }
                VmEvent::Moved(moved) => {
                    seen.remove(&moved.name);
                    events.record(
                        "machine",
                        false,
                        &format!("machine {}: moved to node {}", moved.name, moved.node),
                    );
                }
                VmEvent::Unknown => {}
            }
        }
        sleep(INTERVAL).await;
    }
}

fn describe(vm: &Vm) -> String {
    let reason = vm.reason.as_ref().filter(|it| !it.message.is_empty());
    let reason = reason
        .map(|it| format!(": {}", it.message))
        .unwrap_or_default();
    format!("machine {}: {}{reason}", vm.name, state_name(vm.state))
}

const INTERVAL: Duration = Duration::from_millis(500);
/// Time after the start in which the probes report and the first election ends.
const SETTLE: Duration = Duration::from_secs(5);
const STORAGE_PAUSE: Duration = Duration::from_secs(60);
