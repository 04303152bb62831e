//! [`ControlHost`]: the implementation of [`Control`] on a node.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use blixard_raft_transport::{Transport as RaftTransport, openraft::MemberInfo};
use blixard_rpc::{Context, Result, Status, Streaming, runner::Transport};
use blixard_services::{
    auth::{Role, redacted},
    loss::Action,
    trash::TrashItem,
    vm::{Qemu, Vm, VmHost},
};
use openraft::BasicNode;
use tokio::sync::Mutex;

use super::{
    api::{
        Caller, Contact, Control, Credentials, DiskPart, Listed, Move, Placed, Plan, Removal,
        Report, Traffic, Usage,
    },
    disks,
    holdings::Holdings,
    hosts, membership, mover,
    plan::{self, SERVICES, service_named},
    registry, repair,
    routing::Routing,
    shared::Shared,
};
use crate::{
    Failure,
    certificates::Holder,
    cluster::{admission_store::AdmissionStore, gate::Gate},
    config::MemberSettings,
    monitor::{PageKeys, carried::Carried},
};

/// The parts of a node that the service uses.
#[derive(Clone, Debug)]
pub(crate) struct ControlHost {
    pub(crate) shared: Shared,
    pub(crate) routing: Arc<Routing>,
    pub(crate) carried: Carried,
    pub(crate) gate: Gate,
    pub(crate) admissions: AdmissionStore,
    pub(crate) raft: RaftTransport,
    pub(crate) holdings: Holdings,
    pub(crate) page: Option<PageKeys>,
    pub(crate) certificates: Holder,
    /// The data folder. Restores of disks take turns, because they share a folder of drafts.
    pub(crate) data: Arc<Mutex<PathBuf>>,
    pub(crate) started: Instant,
}

impl ControlHost {
    pub(crate) fn own_report(&self) -> Result<Report> {
        self.routing.refresh()?;
        let ((plan, is_pinned), carriers) = (self.routing.applied(), self.routing.carriers());
        let mut report = Report {
            plan,
            is_pinned,
            overridden: self.routing.overridden(),
            uptime: Some(self.started.elapsed()),
            ..Report::default()
        };
        for (short, full) in SERVICES {
            let Some(carry) = carriers.get(short) else {
                continue;
            };
            let [iroh, grpc] = [Transport::Iroh, Transport::Grpc].map(|over| {
                let count = self.carried.count(full, over.name());
                Traffic {
                    calls: count.answered,
                    errors: count.errors,
                    time: count.time,
                }
            });
            report.services.insert(
                short.to_owned(),
                Usage {
                    carried_by: carry.name().to_owned(),
                    iroh,
                    grpc,
                },
            );
        }
        for seen in self.carried.callers() {
            let Some(key) = self
                .gate
                .key_of(&seen.peer)
                .filter(|it| !self.gate.covers(it, Role::Node))
            else {
                continue;
            };
            match (seen.over_grpc, service_named(seen.service)) {
                (None, _) => report.iroh_callers.push(key),
                (Some(program), Some(service)) => report.grpc_callers.push(Caller {
                    description: format!("{} {program}", self.gate.name_of(&key)),
                    key,
                    service: service.to_owned(),
                    idle: seen.at.elapsed(),
                    follows: seen.follows,
                }),
                (Some(_), None) => {}
            }
        }
        Ok(report)
    }

    fn has_role(&self, cx: &Context, role: Role) -> bool {
        self.gate
            .key_of(cx.peer())
            .is_some_and(|key| self.gate.covers(&key, role))
    }

    /// Returns the id of the calling member.
    fn member(&self, cx: &Context) -> Result<u64> {
        let id = self
            .raft
            .members()
            .iter()
            .find(|it| it.is(cx.peer()))
            .map(|it| it.id());
        id.filter(|id| self.shared.directory.has_id(*id))
            .ok_or_else(|| {
                Status::failed_precondition(
                    "this node is no member of the cluster: use another node",
                )
            })
    }

    fn audit(&self, cx: &Context, what: &str) {
        self.gate
            .audit(self.gate.key_of(cx.peer()).as_deref(), what);
    }

    fn vm_host(&self) -> Result<&VmHost<Qemu>> {
        self.holdings
            .machines
            .as_ref()
            .ok_or_else(|| Status::not_found("this node runs no machines"))
    }
}

impl Control for ControlHost {
    async fn leader(&self) -> Result<Option<u64>> {
        Ok(self.shared.leader())
    }

    async fn report(&self, cx: &Context) -> Result<Report> {
        if !self.has_role(cx, Role::Operator) && !self.has_role(cx, Role::Node) {
            return Err(Status::permission_denied(
                "the report names other clients, so it needs the role operator",
            ));
        }
        self.own_report()
    }

    async fn probe(&self, during: Duration) -> Result<Vec<Contact>> {
        Ok(mover::probe(&self.shared, during).await)
    }

    async fn begin_move(&self, cx: &Context, wanted: Move, dry_run: bool) -> Result<Plan> {
        let plan = mover::begin(&self.shared, &|| self.own_report(), wanted, dry_run).await?;
        if let Some(it) = plan.moving.as_ref().filter(|_| !dry_run) {
            self.audit(
                cx,
                &format!("moves {} to {}", it.services.join(", "), it.to),
            );
        }
        Ok(plan)
    }

    async fn plan(&self) -> Result<Plan> {
        self.shared.confirm().await?;
        self.shared.get(plan::KEY)
    }

    async fn cancel_move(&self, cx: &Context, reset: bool) -> Result<()> {
        let mut plan = self.plan().await?;
        let refused = |why| Err(Status::failed_precondition(why));
        match (plan.moving.take(), reset) {
            (Some(_), false) => plan.failure = Some("an administrator has cancelled it".to_owned()),
            (Some(_), true) => {
                return refused("a move is in progress: run `blixard transport cancel` first");
            }
            (None, false) => {
                return refused("no move is in progress; `blixard transport move` also goes back");
            }
            (None, true) => {
                mover::check_files(&self.shared, &|| self.own_report()).await?;
                plan.moved.clear();
            }
        }
        mover::store(&self.shared, plan).await?;
        self.audit(
            cx,
            if reset {
                "has reset the transports"
            } else {
                "has cancelled the move"
            },
        );
        Ok(())
    }

    async fn machines(&self, cx: &Context, name: Option<String>) -> Result<Streaming<Placed>> {
        let is_operator = self.has_role(cx, Role::Operator);
        let all = registry::shown(&self.shared, name.as_deref())
            .await?
            .into_iter();
        Ok(Streaming::from_iter(all.map(move |it| {
            if is_operator {
                it
            } else {
                Placed {
                    vm: redacted(it.vm),
                    ..it
                }
            }
        })))
    }

    async fn claim(&self, cx: &Context, machine: Placed) -> Result<()> {
        registry::claim(
            &self.shared,
            Placed {
                node: self.member(cx)?,
                ..machine
            },
        )
        .await
    }

    async fn publish(
        &self,
        cx: &Context,
        changed: Vec<Placed>,
        removed: Vec<String>,
    ) -> Result<()> {
        registry::publish(&self.shared, self.member(cx)?, changed, removed).await
    }

    async fn give_up(&self, cx: &Context, node: u64, forget: Option<String>) -> Result<()> {
        let what = forget.as_ref().map_or_else(
            || format!("has declared node {node} lost"),
            |name| format!("has deleted the lost machine {name}"),
        );
        registry::give_up(&self.shared, node, forget).await?;
        self.audit(cx, &what);
        Ok(())
    }

    async fn removal(&self, cx: &Context) -> Result<Removal> {
        repair::verdict(&self.shared, &self.gate, cx, self.member(cx).ok()).await
    }

    async fn drained(&self) -> Result<Vec<u64>> {
        hosts::drained(&self.shared).await
    }

    async fn set_drained(&self, cx: &Context, node: u64, is_drained: bool) -> Result<()> {
        hosts::set_drained(&self.shared, node, is_drained).await?;
        let action = if is_drained { "begun" } else { "ended" };
        self.audit(cx, &format!("has {action} the maintenance of node {node}"));
        Ok(())
    }

    async fn admit_admin(&self, cx: &Context, key: String) -> Result<()> {
        let (host, node) = (self.clone(), self.member(cx)?);
        self.shared
            .change(|_| async move { repair::admit(&host.admissions, &host.gate, node, key).await })
            .await
    }

    async fn restore_machine(&self, cx: &Context, parts: Streaming<DiskPart>) -> Result<Placed> {
        let (host, data) = (
            self.vm_host()?.clone(),
            Arc::clone(&self.data).lock_owned().await,
        );
        let shared = self.shared.clone();
        // A cancelled call must not leave disks without a machine.
        let restored =
            tokio::spawn(async move { disks::restore_machine(&shared, &host, &data, parts).await });
        let restored = restored
            .await
            .map_err(|error| Status::internal(error.to_string()))??;
        self.audit(
            cx,
            &format!(
                "has restored the disks and settings of {}",
                restored.vm.name
            ),
        );
        Ok(restored)
    }

    async fn unrecorded(&self) -> Result<Streaming<Vm>> {
        let all = match &self.holdings.machines {
            Some(host) => host.unrecorded().await?,
            None if self.holdings.lacks_machines => {
                return Err(Status::data_loss(
                    "the records of its machines are damaged: see `blixard node status`",
                ));
            }
            None => Vec::new(),
        };
        // The health of the node shows the same reasons to every viewer.
        Ok(Streaming::from_iter(all.into_iter().map(|it| Vm {
            reason: it.reason.clone(),
            ..redacted(it)
        })))
    }

    async fn adopt(&self, cx: &Context, uuid: String, name: String) -> Result<()> {
        let _turn = self.data.lock().await;
        disks::adopt(&self.shared, self.vm_host()?, &uuid, &name).await?;
        self.audit(cx, &format!("has adopted the machine {name}"));
        Ok(())
    }

    async fn losses(&self, action: Action) -> Result<Vec<String>> {
        Ok(self.holdings.losses(&action).await)
    }

    async fn trash(&self) -> Result<Streaming<TrashItem>> {
        Ok(Streaming::from_iter(self.holdings.list().await?))
    }

    async fn bring_back(&self, cx: &Context, id: String, name: Option<String>) -> Result<String> {
        let (holdings, turn, item) = (
            self.holdings.clone(),
            Arc::clone(&self.data).lock_owned().await,
            id.clone(),
        );
        // A cancelled call must not leave disks without a machine.
        let done = tokio::spawn(async move {
            let _turn = turn;
            holdings.bring_back(item, name).await
        });
        let name = done
            .await
            .map_err(|error| Status::internal(error.to_string()))??;
        self.audit(cx, &format!("has brought back the item {id} as {name}"));
        Ok(name)
    }

    async fn purge(&self, cx: &Context, id: String) -> Result<()> {
        let _turn = self.data.lock().await;
        self.holdings.purge(id.clone()).await?;
        self.audit(cx, &format!("has purged the item {id}"));
        Ok(())
    }

    async fn roles(&self) -> Result<Vec<Listed>> {
        Ok(self.gate.listed())
    }

    async fn page(&self, cx: &Context) -> Result<String> {
        let page = self.page.as_ref().ok_or_else(|| {
            Status::failed_precondition(
                "this node serves no status page: set `node.metrics` in its file",
            )
        })?;
        let key = self
            .gate
            .key_of(cx.peer())
            .ok_or_else(|| Status::unauthenticated("the caller has no key"))?;
        Ok(page.link(&key))
    }

    async fn restore_disks(&self, cx: &Context, parts: Streaming<DiskPart>) -> Result<()> {
        let machine = disks::restore_disks(self.vm_host()?, &self.data.lock().await, parts).await?;
        self.audit(cx, &format!("has restored the disks of {machine}"));
        Ok(())
    }

    async fn introduce(&self, members: BTreeMap<u64, String>) -> Result<()> {
        for (id, info) in members {
            let member = MemberSettings::of(id, &MemberInfo::from(&BasicNode::new(info)));
            if let Some(member) =
                member.filter(|_| id != self.shared.id && !self.shared.is_formed())
            {
                self.raft.set_member(member.member()?)?;
                self.gate.introduce(id, &member.key.to_string())?;
            }
        }
        Ok(())
    }

    async fn set_address(&self, cx: &Context, node: u64, iroh: String, grpc: String) -> Result<()> {
        let what = format!("has moved node {node} to {iroh} {grpc}");
        let certify = |host| self.certificates.add_name(host).map_err(refused);
        membership::set_address(&self.shared, node, [iroh, grpc], certify).await?;
        self.audit(cx, &what);
        Ok(())
    }

    async fn certify(&self, host: String) -> Result<()> {
        self.certificates.add_name(host).map_err(refused)
    }

    async fn trust(
        &self,
        cx: &Context,
        authority: String,
        key: Option<String>,
        alone: bool,
    ) -> Result<()> {
        if key.is_some() {
            repair::check_authority(&self.shared, &self.certificates, &authority, alone).await?;
        }
        self.certificates
            .trust(&authority, key.as_deref(), alone)
            .map_err(refused)?;
        self.audit(
            cx,
            if alone {
                "has replaced the authority"
            } else {
                "prepares a new authority"
            },
        );
        Ok(())
    }

    async fn credentials(&self, certificate: String, early: bool) -> Result<Credentials> {
        if self.shared.is_formed() {
            self.shared.check_current()?;
        }
        let (authorities, certificate) = self
            .certificates
            .for_client(certificate, early)
            .map_err(refused)?;
        Ok(Credentials {
            authorities,
            certificate,
        })
    }
}

fn refused(error: Failure) -> Status {
    Status::failed_precondition(error.to_string())
}
