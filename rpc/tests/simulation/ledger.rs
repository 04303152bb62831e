//! [`Ledger`]: the facts of a scenario, against which the invariants are checked.

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use blixard_rpc::{
    Context,
    testing::{Host, Simulation},
};

use crate::{
    causes::{Kind, Trouble, effective},
    plan::{Plan, Step},
    settings::Settings,
    versions::{Record, Version},
};

/// Index of a host. Servers come first.
pub type Node = usize;

#[derive(Clone)]
pub struct Ledger {
    sim: Simulation,
    pub servers: usize,
    pub hosts: Arc<[Host]>,
    pub settings: Arc<Settings>,
    facts: Arc<Mutex<Facts>>,
}

#[derive(Default)]
pub struct Facts {
    /// The calls by their ids.
    pub calls: Vec<Call>,
    runs: u64,
    /// The times at which connections have reached the hook `admit` of any server.
    pub dials: Vec<Duration>,
    pub health_checks: usize,
    pub script: Option<crate::script::Script>,
    /// What the hooks of a server do instead of passing, and what all its handlers do instead of their plans.
    pub hooks: BTreeMap<(Node, Hook), Step>,
    pub moods: BTreeMap<Node, Step>,
    /// For a server whose services use one transport: the first call since then, and whether that is gRPC.
    pub moved: BTreeMap<Node, (u64, bool)>,
    pub troubles: Vec<Trouble>,
    /// Time since which a client (first) takes no calls of a server (second).
    pub dismissed: BTreeMap<(Node, Node), Duration>,
    /// Time since which a server (second) has revoked a client (first), or `None` after that has ended.
    pub revoked: BTreeMap<(Node, Node), Option<Duration>>,
    /// What the current run of each node serves, and its limit on the calls of a connection.
    pub versions: BTreeMap<Node, Version>,
    pub limits: BTreeMap<Node, u32>,
    pub violations: Vec<String>,
}

impl Facts {
    pub const fn next_rank(&mut self) -> u64 {
        self.runs += 1;
        self.runs
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hook {
    Admit,
    Login,
}

#[derive(Default)]
pub struct Call {
    pub from: Node,
    pub plan: Plan,
    pub deadline: Option<Duration>,
    pub runs: Vec<Run>,
    /// Number of items that were taken from the sources of its streams.
    pub produced: usize,
    /// Whether its caller was told that no handler has seen it.
    pub is_refused: bool,
    /// For a call between versions: its values, and the version whose handler has run.
    pub record: Record,
    pub taken_by: Option<Version>,
}

/// One run of a handler.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub node: Node,
    pub is_grpc: bool,
    pub began: Duration,
    /// Position among the beginnings of all handlers.
    pub rank: u64,
    pub deadline: Option<Duration>,
    pub previous_attempts: usize,
    pub ended: Option<Duration>,
    /// `false` if the handler has failed or was cancelled.
    pub is_complete: bool,
    /// Some handlers keep their context beyond their end.
    pub context: Option<Context>,
}

impl Ledger {
    pub fn new(sim: Simulation, settings: Settings) -> Self {
        let Settings {
            servers, clients, ..
        } = settings;
        let host = |node| {
            sim.host(&format!(
                "{}{node}",
                if node < servers { "server" } else { "client" }
            ))
        };
        Self {
            hosts: (0..servers + clients).map(host).collect(),
            servers,
            settings: Arc::new(settings),
            sim,
            facts: Arc::default(),
        }
    }

    pub fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub fn below(&self, end: usize) -> usize {
        self.random(0..end as u64) as usize
    }

    pub fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    pub fn check(&self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            let text = violation();
            self.note(format!("VIOLATION of {text}"));
            self.facts().violations.push(text);
        }
    }

    pub fn add_call(&self, from: Node, plan: Plan) -> u64 {
        let calls = &mut self.facts().calls;
        calls.push(Call {
            from,
            deadline: plan.deadline.map(|it| self.elapsed() + it),
            plan,
            ..Call::default()
        });
        calls.len() as u64 - 1
    }

    pub fn runs(&self, id: u64) -> Vec<Run> {
        self.facts().calls[id as usize].runs.clone()
    }

    /// Returns the nodes whose handlers have begun a call.
    pub fn nodes(&self, id: u64) -> Vec<Node> {
        self.runs(id).iter().map(|it| it.node).collect()
    }

    /// Returns the number of handlers that run.
    pub fn running(&self) -> usize {
        self.facts()
            .calls
            .iter()
            .flat_map(|it| &it.runs)
            .filter(|it| it.ended.is_none())
            .count()
    }

    /// Returns whether these calls have begun in their order, on whichever nodes.
    pub fn are_in_order(&self, ids: &[u64]) -> bool {
        ids.iter()
            .flat_map(|id| self.runs(*id))
            .is_sorted_by_key(|run| run.rank)
    }

    /// Returns whether a layer of this node refuses some calls.
    pub fn is_flaky(&self, node: Node) -> bool {
        self.facts().troubles.iter().any(|trouble| {
            trouble.kind == Kind::Flaky && trouble.nodes[0] == node && trouble.ended.is_none()
        })
    }

    /// Checks the records of all calls, at the end of a scenario.
    pub fn check_calls(&self) {
        let calls = std::mem::take(&mut self.facts().calls);
        for (id, call) in calls.iter().enumerate() {
            for run in &call.runs {
                self.check(!call.is_refused, || {
                    format!("1: call {id} ran, but was not accepted")
                });
                self.check(
                    run.ended.is_some() && run.context.as_ref().is_none_or(Context::is_cancelled),
                    || format!("8: the handler of call {id} was left running"),
                );
                // A response that its client does not read ends a second later.
                let limit = run.deadline.map(|it| {
                    it + Duration::from_millis(if call.plan.shape.downloads() { 1002 } else { 2 })
                });
                let was_frozen = self
                    .faults(run.node, &[], run.began)
                    .iter()
                    .any(|it| it.kind == Kind::Silence);
                self.check(was_frozen || limit.is_none() || run.ended <= limit, || {
                    format!("3: the handler of call {id} outlasts its deadline: {run:?}")
                });
            }
        }
        self.facts().calls = calls;
    }

    /// Records a fault. The returned function records its end.
    pub fn trouble(&self, nodes: [Node; 2], kind: Kind) -> impl FnOnce() + use<> {
        let (this, troubles) = (self.clone(), &mut self.facts().troubles);
        troubles.push(Trouble {
            nodes,
            kind,
            began: self.elapsed(),
            ended: None,
        });
        let index = troubles.len() - 1;
        move || this.facts().troubles[index].ended = Some(this.elapsed())
    }

    /// Returns the faults that may affect a call between these nodes that began at `since`.
    pub fn faults(&self, from: Node, to: &[Node], since: Duration) -> Vec<Trouble> {
        let is_on_path = |it: &&Trouble| {
            it.nodes
                .iter()
                .all(|node| *node == from || to.contains(node))
        };
        effective(
            self.facts().troubles.iter().filter(is_on_path).cloned(),
            since,
            &self.settings,
        )
    }

    /// Returns whether a node fails its calls, and whether it reports that it is not serving.
    pub fn sickness(&self, node: Node) -> (bool, bool) {
        let sick = self.facts().troubles.iter().find_map(|it| match it.kind {
            Kind::Sick { fails, reports } if it.nodes[0] == node && it.ended.is_none() => {
                Some((fails, reports))
            }
            _ => None,
        });
        sick.unwrap_or_default()
    }
}

impl Deref for Ledger {
    type Target = Simulation;

    fn deref(&self) -> &Simulation {
        &self.sim
    }
}
