//! [`Lab`]: five hosts on which members start and crash.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    env,
    future::pending,
    io,
    path::PathBuf,
    time::Duration,
};

use blixard_harness::folder::Folder;
use blixard_raft_transport::{
    self as raft, Network, Transport, TransportConfig, openraft::MemberInfo,
};
use blixard_rpc::{
    Result, Router, Status,
    runner::Mode,
    serve,
    testing::{Host, Simulation, simulate, spawn},
    transport::{
        grpc::{GrpcPeer, GrpcServer},
        iroh::IrohPeer,
    },
};
use blixard_services::node::Condition;
use tokio::time::{Instant, sleep, timeout};
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::{
    command::{APPLIED, Put, UPGRADED},
    member::{self, Member, Order},
    own,
};

pub const MODES: [Mode; 3] = [Mode::Iroh, Mode::Grpc, Mode::Dual];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Storage {
    Provided,
    Own,
}

pub struct Lab {
    pub sim: Simulation,
    pub storage: Storage,
    pub mode: Cell<Mode>,
    pub own: [own::Storage; 6],
    folder: PathBuf,
    members: RefCell<BTreeMap<u64, Member>>,
}

/// Runs a test with both storages, each over another transport.
pub fn on_both(test: impl AsyncFn(&Lab)) {
    run(1, Storage::Provided, Mode::Iroh, &test);
    run(2, Storage::Own, Mode::Grpc, &test);
}

/// Runs a test, and returns its timeline, which contains the warnings of the transport.
pub fn run(seed: u64, storage: Storage, mode: Mode, test: impl AsyncFnOnce(&Lab)) -> String {
    let folder = Folder::new("simulated-raft");
    drop((APPLIED.take(), UPGRADED.take()));
    simulate(seed, async |sim| {
        let filter =
            env::var("RUST_LOG").unwrap_or_else(|_| "blixard_raft_transport=warn".to_owned());
        let notes = Notes(sim.clone());
        let _log = tracing_subscriber::fmt()
            .without_time()
            .with_ansi(false)
            .with_env_filter(filter)
            .with_writer(move || notes.clone())
            .set_default();
        let lab = Lab {
            sim,
            storage,
            mode: mode.into(),
            own: Default::default(),
            folder: folder.path().to_owned(),
            members: RefCell::default(),
        };
        lab.sim.note(format!("uses {storage:?} and {mode:?}"));
        Box::pin(test(&lab)).await;
        Ok(lab.sim.timeline())
    })
}

#[derive(Clone)]
struct Notes(Simulation);

impl io::Write for Notes {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.note(String::from_utf8_lossy(line).trim());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

impl Lab {
    pub fn host(&self, id: u64) -> Host {
        self.sim.host(&format!("m{id}"))
    }

    pub fn folder(&self, id: u64) -> PathBuf {
        self.folder.join(id.to_string())
    }

    pub fn info(&self, id: u64) -> MemberInfo {
        let ticket = IrohPeer::from(self.host(id).key().public()).ticket();
        MemberInfo::new(format!("m{id}"))
            .with_field("iroh", ticket)
            .with_field("grpc", format!("http://m{id}:7000"))
    }

    /// Creates a transport. The first three members know only each other, and the others know all.
    pub fn transport(&self, id: u64) -> Transport {
        let mut config = TransportConfig::new("shop", id);
        (config.mode, config.insecure) = (self.mode.get(), true);
        if self.storage == Storage::Own {
            config.snapshot.directory = self.folder(id).join("incoming");
        }
        let transport = Transport::new(config, Network::simulated(&self.host(id))).unwrap();
        for other in 1..=if id <= 3 { 3 } else { 5 } {
            let grpc: GrpcPeer = format!("http://m{other}:7000").parse().unwrap();
            transport
                .set_member(
                    raft::Member::new(other)
                        .iroh(self.host(other).key().public())
                        .grpc(grpc),
                )
                .unwrap();
        }
        transport
    }

    /// Serves until the host crashes.
    pub async fn serve(&self, id: u64, router: Router) {
        let serving = serve(router)
            .key(self.host(id).key())
            .grpc_with("0.0.0.0:7000", |router| GrpcServer::new(router).plaintext())
            .spawn()
            .await
            .unwrap();
        spawn(async move {
            let _serving = serving;
            pending::<()>().await;
        });
    }

    pub async fn start(&self, id: u64) {
        self.try_start(id).await.unwrap();
    }

    pub async fn try_start(&self, id: u64) -> Result<()> {
        let started = async {
            self.sim.note("starts");
            let (member, router) = match self.storage {
                Storage::Provided => {
                    member::with_provided_storage(self.transport(id), self.folder(id)).await?
                }
                Storage::Own => {
                    member::with_own_storage(self.transport(id), self.own[id as usize].clone())
                        .await?
                }
            };
            self.serve(id, router).await;
            self.members.borrow_mut().insert(id, member);
            Ok(())
        };
        self.host(id).run(Box::pin(started)).await
    }

    pub fn crash(&self, id: u64) {
        if let Some(member) = self.members.borrow_mut().remove(&id) {
            let stopped = member.app.status().stopped;
            assert!(
                ["", "raft stopped"].contains(&&*stopped),
                "member {id} has stopped: {stopped}"
            );
            let chunks = member
                .transport
                .status()
                .into_iter()
                .map(|it| it.classes[raft::Class::Snapshot.index()].received_messages);
            self.sim.note(format!(
                "m{id} has received {} snapshots",
                chunks.sum::<u64>()
            ));
            self.host(id).crash();
            self.own[id as usize].lose_memory();
        }
    }

    /// Restarts a member with the second version of the command, unless it has that version.
    pub async fn upgrade(&self, id: u64) {
        if UPGRADED.with_borrow_mut(|it| it.insert(format!("m{id}"))) {
            self.sim.note(format!("upgrades m{id}"));
            self.crash(id);
            self.start(id).await;
        }
    }

    pub fn running(&self, id: u64) -> Option<Member> {
        self.members.borrow().get(&id).cloned()
    }

    pub fn member(&self, id: u64) -> Member {
        self.running(id).unwrap()
    }

    /// Runs work on the host of a member.
    pub async fn on<T, F>(
        &self,
        id: u64,
        within: Duration,
        work: impl FnOnce(Member) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let member = self
            .running(id)
            .ok_or_else(|| Status::unavailable("the member is down"))?;
        let task = self.host(id).spawn(timeout(within, Box::pin(work(member))));
        match timeout(within, task).await {
            Ok(Ok(Ok(result))) => result,
            _ => Err(Status::deadline_exceeded("no answer")),
        }
    }

    pub async fn order(&self, id: u64, order: Order) -> Result<()> {
        self.on(id, seconds(15), |it| async move { it.app.run(order).await })
            .await
    }

    /// Starts members and forms their cluster, which member 1 leads.
    pub async fn form(&self, count: u64) {
        self.form_with(count, |id| self.info(id)).await;
    }

    pub async fn form_with(&self, count: u64, info: impl Fn(u64) -> MemberInfo) {
        for id in (1..=count).filter(|id| self.running(*id).is_none()) {
            self.start(id).await;
        }
        self.order(
            1,
            Order::Form((1..=count).map(|id| (id, info(id))).collect()),
        )
        .await
        .unwrap();
        self.settle().await;
    }

    pub fn leader(&self) -> Option<u64> {
        let members = self.members.borrow();
        let leaders = members
            .values()
            .map(|it| it.app.status())
            .filter(|it| it.leader == Some(it.id));
        leaders.max_by_key(|it| it.term).map(|it| it.id)
    }

    pub async fn write(&self, put: Put) -> Result<()> {
        self.until("there is a leader", || self.leader().is_some())
            .await;
        self.order(self.leader().unwrap(), Order::Write(put)).await
    }

    /// Waits until all running members of the cluster serve, and have the state of the leader.
    pub async fn settle(&self) {
        let is_settled = |leader: Member| {
            let (last, mut members) = (
                leader.app.status().last_index,
                leader
                    .app
                    .members()
                    .into_keys()
                    .filter_map(|id| self.running(id)),
            );
            members.all(|it| {
                it.app.status().applied_index == last
                    && it.app.condition() == Condition::Serving
                    && it.app.table() == leader.app.table()
            })
        };
        self.until("the members agree", || {
            self.leader().is_some_and(|id| is_settled(self.member(id)))
        })
        .await;
    }

    /// Returns the reason why a member does not serve, or an empty text.
    pub fn problem(&self, id: u64) -> String {
        match self.member(id).app.condition() {
            Condition::NotServing(problem) => problem,
            _ => String::new(),
        }
    }

    pub async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            if began.elapsed() > seconds(60) {
                for it in self.members.borrow().values() {
                    let voters = Vec::from_iter(
                        it.app
                            .members()
                            .into_iter()
                            .map(|(id, it)| (id, it.is_voter)),
                    );
                    self.sim.note(format!(
                        "{:?} {voters:?} {:?}",
                        it.app.status(),
                        it.app.condition()
                    ));
                }
                panic!("not within a minute: {what}");
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}
