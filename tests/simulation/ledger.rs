//! [`Ledger`]: the facts of a scenario, against which the invariants are checked.

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use blixard_rpc::testing::{Host, Simulation};

/// Index of a host. Servers come first.
pub type Node = usize;

pub const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Ledger {
    sim: Simulation,
    pub servers: usize,
    pub hosts: Arc<[Host]>,
    /// Limit for messages on the servers. Clients allow more.
    pub max_bytes: usize,
    pub has_logins: bool,
    pub is_inspected: bool,
    /// Whether all hosts ping once a minute.
    pub is_quiet: bool,
    facts: Arc<Mutex<Facts>>,
}

#[derive(Default)]
pub struct Facts {
    /// The nodes whose handlers have begun each call.
    pub runs: Vec<Vec<Node>>,
    pub troubles: Vec<Trouble>,
    /// Time since which a client (first) takes no calls of a server (second).
    pub dismissed: BTreeMap<(Node, Node), Duration>,
    /// Time since which a server (second) has revoked a client (first), or `None` after that has ended.
    pub revoked: BTreeMap<(Node, Node), Option<Duration>>,
    pub violations: Vec<String>,
}

/// A fault of a node, or of the route between two nodes.
pub struct Trouble {
    pub nodes: [Node; 2],
    pub kind: Kind,
    pub ended: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Outage,
    Restart,
    Sick { fails: bool, reports: bool },
}

impl Ledger {
    pub fn new(sim: Simulation) -> Self {
        let [servers, clients] = [0; 2].map(|_| sim.random(1..4) as usize);
        let host = |node| {
            sim.host(&format!(
                "{}{node}",
                if node < servers { "server" } else { "client" }
            ))
        };
        Self {
            hosts: (0..servers + clients).map(host).collect(),
            servers,
            max_bytes: [50_000, 1 << 20][sim.random(0..2) as usize],
            has_logins: sim.random(0..2) == 0,
            is_inspected: sim.random(0..2) == 0,
            is_quiet: sim.random(0..8) == 0,
            sim,
            facts: Arc::default(),
        }
    }

    pub fn facts(&self) -> MutexGuard<'_, Facts> {
        self.facts.lock().unwrap()
    }

    /// Returns the time after the end of a fault within which calls and subscriptions work again.
    pub fn recovery(&self) -> Duration {
        SECOND * if self.is_quiet { 60 } else { 30 }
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

    pub fn runs(&self, id: u64) -> Vec<Node> {
        self.facts().runs[id as usize].clone()
    }

    /// Records a fault. The returned function records its end.
    pub fn trouble(&self, nodes: [Node; 2], kind: Kind) -> impl FnOnce() + use<> {
        let (this, troubles) = (self.clone(), &mut self.facts().troubles);
        troubles.push(Trouble {
            nodes,
            kind,
            ended: None,
        });
        let index = troubles.len() - 1;
        move || this.facts().troubles[index].ended = Some(this.elapsed())
    }

    /// Returns the faults that may affect a call between these nodes that began at `since`.
    pub fn faults(&self, from: Node, to: &[Node], since: Duration) -> Vec<Kind> {
        let is_relevant = |it: &&Trouble| {
            it.nodes
                .iter()
                .all(|node| *node == from || to.contains(node))
                && it.ended.is_none_or(|end| end + self.recovery() > since)
        };
        self.facts()
            .troubles
            .iter()
            .filter(is_relevant)
            .map(|it| it.kind)
            .collect()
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
