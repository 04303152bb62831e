//! [`Publisher`]: keeps the registry in line with the machines of this node.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use blixard_rpc::{Code, Context, Result, Status};
use blixard_services::vm::{Change, Hardware, MigrationPhase, Qemu, Vm, VmHost, Vms};
use tokio::time::{Instant, sleep, timeout};

use super::{
    api::{Control as _, Fate, Placed},
    history::{History, is_later},
    hosts::Host,
    registry::{self, should_run},
    rules,
    shared::Shared,
};
use crate::monitor::inventory::all_machines;

/// Reports the machines of this node to the leader. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Publisher {
    shared: Shared,
    /// Names of the machines that are being created, with the ends of their claims.
    claims: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// Whether the node has started with a copy of its data folder, which may be old.
    was_in_doubt: bool,
}

impl Publisher {
    pub(crate) fn new(shared: Shared) -> Self {
        Self {
            was_in_doubt: shared.replica.is_in_doubt(),
            shared,
            claims: Arc::default(),
        }
    }

    /// Reserves the name of a new machine in the cluster.
    pub(crate) async fn claim(self, vm: Vm) -> Result<()> {
        self.announce(Vm {
            uuid: String::new(),
            ..vm
        })
        .await
    }

    /// Asks the leader whether this node may have a further machine.
    pub(crate) async fn announce(self, vm: Vm) -> Result<()> {
        if !self.shared.is_formed() {
            return Ok(());
        }
        if let Some(reason) = self.shared.replica.blocked() {
            return Err(Status::resource_exhausted(reason));
        }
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
            let Err(status) = attempted else {
                return Ok(());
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
        let (own, version) = all_machines(&host).await.unwrap_or_default();
        let mut history = History::new(&own, version, self.was_in_doubt);
        loop {
            let began = Instant::now();
            let pause = match self.publish(&host, &mut history).await {
                Ok(Some(version)) => {
                    let changed = async { host.watch(Some(version)).await.ok()?.next().await };
                    // The copy of this member may have been behind.
                    let _ = timeout(CLAIM_TIME, changed).await;
                    Duration::ZERO
                }
                // A node with many machines spends at most half of its time here.
                Ok(None) => began.elapsed().clamp(PAUSE, RETRY),
                Err(status) => {
                    tracing::debug!(%status, "the machines were not published");
                    RETRY
                }
            };
            sleep(pause).await;
        }
    }

    /// Sends the differences to the leader. Returns the version of the machines if there were none.
    async fn publish(&self, host: &VmHost<Qemu>, history: &mut History) -> Result<Option<u64>> {
        let (shared, leader, began) = (&self.shared, self.leader()?, Instant::now());
        let store = shared.replica.store_id();
        if shared.replica.is_in_doubt() || shared.is_superseded(shared.id, &store) {
            return Err(Status::unavailable("this node has not caught up"));
        }
        let (mut known, mut others) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for it in registry::machines(shared, None).await? {
            if it.node == shared.id && it.fate == Fate::Kept {
                known.insert(it.vm.name.clone(), it);
            } else {
                others.entry(it.vm.name.clone()).or_default().push(it);
            }
        }
        let (own, version) = all_machines(host).await?;
        history.note(&own);
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        for vm in &own {
            // The loss of a newer machine with this name is published first.
            if known
                .get(&vm.name)
                .is_some_and(|it| !history.explains(&it.vm))
            {
                continue;
            }
            let before = known.remove(&vm.name).filter(|it| it.vm.uuid == vm.uuid);
            let namesakes = others.remove(&vm.name).unwrap_or_default();
            self.settle(host, history, vm, before.is_some(), &namesakes)
                .await?;
            let hardware = host.get_hardware(vm.name.clone()).await?.hardware;
            let placed = self.placed(vm.clone(), hardware);
            if namesakes
                .iter()
                .any(|it| rules::has_inherited_mac(it, &placed))
            {
                host.renew_mac_address(&vm.name).await?;
            } else if before.as_ref() != Some(&placed) {
                changed.push(placed);
            }
        }
        self.claims().retain(|_, until| *until > began);
        for (name, gone) in known {
            if gone.store != store || !history.explains(&gone.vm) {
                changed.push(Placed {
                    fate: Fate::Lost,
                    ..gone
                });
            } else if !self.claims().contains_key(&name) {
                removed.push(name);
            }
        }
        if changed.is_empty() && removed.is_empty() {
            history.trim(&own);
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

    /// Switches off a copy that was lost or has a successor, and ends a migration to a lost node.
    async fn settle(
        &self,
        host: &VmHost<Qemu>,
        history: &mut History,
        vm: &Vm,
        is_registered: bool,
        namesakes: &[Placed],
    ) -> Result<()> {
        let outdates = |it: &Placed| {
            (it.node, &it.vm.uuid) == (self.shared.id, &vm.uuid) || history.is_succeeded(vm, &it.vm)
        };
        if is_registered || !namesakes.iter().any(outdates) {
            self.claims().remove(&vm.name);
        } else if !self.claims().contains_key(&vm.name) {
            history.condemned.insert(vm.uuid.clone());
        }
        let offer = vm
            .migration
            .as_ref()
            .filter(|it| it.phase == MigrationPhase::Offered);
        if let Some(target) = offer.and_then(|it| it.node.parse().ok())
            && !self.shared.directory.has_id(target)
            && Host::of(&self.shared, target)?.is_lost
        {
            if namesakes
                .iter()
                .any(|it| is_later(&it.vm, &vm.uuid, vm.version))
            {
                history.condemned.insert(vm.uuid.clone());
            }
            host.cancel_migration(vm.name.clone(), true, Change::default())
                .await?;
        }
        // A machine cannot be stopped before its migration has ended, so this may take several rounds.
        if history.condemned.contains(&vm.uuid) {
            stop_copy(host, vm).await?;
            history.condemned.remove(&vm.uuid);
        }
        Ok(())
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
                "no leader can confirm that this node may have the machine: start a majority of the members",
            )
        })
    }

    fn claims(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
            "the machine is stopped, because this node was declared lost or has an outdated copy"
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
