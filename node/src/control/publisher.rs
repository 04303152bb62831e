//! [`Publisher`]: keeps the registry in line with the machines of this node.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use blixard_rpc::{Code, Context, Result, Status};
use blixard_services::vm::{Change, DesiredState, Hardware, Vm, VmHost, Vms, qemu::Qemu};
use tokio::time::{Instant, sleep, timeout};

use super::{
    api::{Control as _, Fate, Placed, needs_upgrade},
    registry,
    shared::Shared,
};
use crate::monitor::inventory::all_machines;

/// Reports the machines of this node to the leader. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Publisher {
    shared: Shared,
    /// Names of the machines that are being created, with the ends of their claims.
    claims: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl Publisher {
    pub(crate) fn new(shared: Shared) -> Self {
        Self {
            shared,
            claims: Arc::default(),
        }
    }

    /// Reserves the name of a new machine in the cluster.
    pub(crate) async fn claim(self, mut vm: Vm) -> Result<()> {
        if !self.shared.is_formed() {
            return Ok(());
        }
        // A claim has no UUID.
        vm.uuid.clear();
        let (began, cx) = (Instant::now(), Context::background());
        let machine = self.placed(vm, Hardware::default());
        let attempt = || async {
            match self.leader()? {
                id if id == self.shared.id => registry::claim(&self.shared, machine.clone()).await,
                id => {
                    let leader = self.shared.client(id)?;
                    self.shared
                        .replica
                        .while_led_by(id, leader.claim(&cx, machine.clone()))
                        .await?
                }
            }
        };
        loop {
            // The reservation outlasts the attempt, and then the creation.
            let reserve = |time| {
                self.claims()
                    .insert(machine.vm.name.clone(), Instant::now() + time)
            };
            reserve(4 * CLAIM_TIME);
            let attempted = attempt().await;
            reserve(CLAIM_TIME);
            let status = match attempted {
                Err(status) if !needs_upgrade(&status) => status,
                _ => return Ok(()),
            };
            let patience = match status.code() {
                // The holder may have deleted its machine a moment ago.
                Code::AlreadyExists => RETRY,
                Code::Unavailable | Code::DeadlineExceeded => 5 * self.shared.replica.patience(),
                _ => Duration::ZERO,
            };
            if began.elapsed() >= patience {
                return Err(status);
            }
            sleep(PAUSE).await;
        }
    }

    /// Publishes all changes until the node stops.
    pub(crate) async fn run(self, host: VmHost<Qemu>) {
        loop {
            let began = Instant::now();
            let pause = match self.publish(&host).await {
                Ok(Some(version)) => {
                    let changed = async { host.watch(Some(version)).await.ok()?.next().await };
                    // The copy of this member may have been behind.
                    let _ = timeout(CLAIM_TIME, changed).await;
                    Duration::ZERO
                }
                // A node with many machines spends at most half of its time here.
                Ok(None) => began.elapsed().clamp(PAUSE, RETRY),
                Err(status) if needs_upgrade(&status) => CLAIM_TIME,
                Err(status) => {
                    tracing::debug!(%status, "the machines were not published");
                    RETRY
                }
            };
            sleep(pause).await;
        }
    }

    /// Sends the differences to the leader. Returns the version of the machines if there were none.
    async fn publish(&self, host: &VmHost<Qemu>) -> Result<Option<u64>> {
        let (shared, leader, began) = (&self.shared, self.leader()?, Instant::now());
        let known = registry::of_node(shared, shared.id).await?;
        let (known, lost): (Vec<_>, Vec<_>) =
            known.into_iter().partition(|it| it.fate == Fate::Kept);
        let lost: BTreeSet<_> = lost.into_iter().map(|it| it.vm.uuid).collect();
        let mut known: BTreeMap<_, _> = known
            .into_iter()
            .map(|it| (it.vm.name.clone(), it))
            .collect();
        let (own, version) = all_machines(host).await?;
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        for vm in own {
            self.claims().remove(&vm.name);
            let before = known.remove(&vm.name);
            if before.is_none() && lost.contains(&vm.uuid) {
                stop_copy(host, &vm).await?;
            }
            let hardware = host.get_hardware(vm.name.clone()).await?.hardware;
            changed
                .extend(Some(self.placed(vm, hardware)).filter(|it| before.as_ref() != Some(it)));
        }
        self.claims().retain(|_, until| *until > began);
        for (name, gone) in known {
            if gone.store != shared.replica.store_id() {
                changed.push(Placed {
                    fate: Fate::Lost,
                    ..gone
                });
            } else if !self.claims().contains_key(&name) {
                removed.push(name);
            }
        }
        if changed.is_empty() && removed.is_empty() {
            return Ok(Some(version));
        }
        while !changed.is_empty() || !removed.is_empty() {
            let (changed, removed) = (
                changed.split_off(changed.len().saturating_sub(BATCH)),
                std::mem::take(&mut removed),
            );
            if leader == shared.id {
                registry::publish(shared, shared.id, changed, removed).await?;
            } else {
                shared
                    .client(leader)?
                    .publish(&Context::background(), changed, removed)
                    .await?;
            }
        }
        Ok(None)
    }

    fn placed(&self, vm: Vm, hardware: Hardware) -> Placed {
        Placed {
            node: self.shared.id,
            vm,
            hardware,
            fate: Fate::Kept,
            store: self.shared.replica.store_id(),
        }
    }

    fn leader(&self) -> Result<u64> {
        self.shared.leader().ok_or_else(|| {
            Status::unavailable(
                "no leader can confirm that the name is free: start a majority of the members",
            )
        })
    }

    fn claims(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) const fn should_run(vm: &Vm) -> bool {
    matches!(vm.desired, DesiredState::Running | DesiredState::Paused)
}

/// Switches off a machine that may run on another node. Its disks stay.
pub(super) async fn stop_copy(host: &VmHost<Qemu>, vm: &Vm) -> Result<()> {
    if should_run(vm) {
        if vm.migration.is_some() {
            host.cancel_migration(vm.name.clone(), true, Change::default())
                .await?;
        }
        host.stop(vm.name.clone(), Some(Duration::ZERO), Change::default())
            .await?;
        tracing::warn!(
            kind = "machine",
            name = vm.name,
            "the machine is stopped, because this node was declared lost"
        );
    }
    Ok(())
}

/// Time for which a name stays reserved for a machine that does not appear.
const CLAIM_TIME: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);
/// Number of machines of the maximum size that fit into a message.
const BATCH: usize = 100;
