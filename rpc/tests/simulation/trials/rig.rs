//! [`Rig`]: the servers and the one client of a trial.

use std::{ops::Deref, time::Duration};

use blixard_rpc::{
    Channel, Group, Peer, connect,
    testing::{Host, Simulation},
};
use futures_util::future::try_join_all;
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    caller::{Caller, Outcome, SLACK},
    ledger::{Ledger, Node},
    nodes::{Client, Server, Style, finish, open},
    plan::{Plan, Shape},
    settings::{MS, SECOND, Settings},
};

/// The kinds of channel that have one connection at a time.
pub const DIRECT: &[Style] = &[Style::Iroh, Style::Grpc, Style::Grpc, Style::Agent];
pub const PLAIN: &[Style] = &[Style::Iroh, Style::Grpc];
pub const DUAL: &[Style] = &[Style::IrohOrGrpc, Style::GrpcOrIroh];

pub struct Rig {
    pub ledger: Ledger,
    pub nodes: Vec<Server>,
    pub client: Client,
}

impl Rig {
    /// Starts the nodes. The client has not connected yet, unless it offers services.
    pub async fn cold(
        sim: &Simulation,
        styles: &[Style],
        change: impl FnOnce(&mut Settings),
    ) -> Self {
        let mut settings = Settings::draw(sim);
        change(&mut settings);
        let (ledger, mut nodes) = (Ledger::new(sim.clone(), settings), Vec::new());
        for node in 0..ledger.servers {
            nodes.push(Server::start(&ledger, node).await);
        }
        let client = Client::start(&ledger, ledger.servers, ledger.pick(styles), &nodes).await;
        Self {
            ledger,
            nodes,
            client,
        }
    }

    /// Starts the nodes, and connects the client.
    pub async fn warm(
        sim: &Simulation,
        styles: &[Style],
        change: impl FnOnce(&mut Settings),
    ) -> Self {
        let this = Self::cold(sim, styles, change).await;
        this.forward()
            .run(Shape::Once.quick())
            .await
            .is_as_planned();
        sleep(SLACK).await;
        this
    }

    pub fn forward(&self) -> Caller {
        let Client {
            servers,
            channel,
            posted,
            metrics,
            style,
            ..
        } = self.client.clone();
        Caller {
            ledger: self.ledger.clone(),
            from: self.servers,
            to: servers,
            channel,
            waits: false,
            posted,
            metrics,
            is_duplex: style.offers(),
            close: None,
            is_removed: false,
            is_relayed: false,
        }
    }

    pub fn reverse(&self, from: Node) -> Caller {
        Caller {
            from,
            to: vec![self.servers],
            channel: self.nodes[from].peers.channel(self.host().key().public()),
            ..self.forward()
        }
    }

    /// Returns a caller in either direction.
    pub fn caller(&self) -> Caller {
        if self.client.style.offers() && self.one_in(2) {
            self.reverse(0)
        } else {
            self.forward()
        }
    }

    pub fn host(&self) -> &Host {
        &self.hosts[self.servers]
    }

    /// Returns the identities of the client on iroh and on gRPC.
    pub fn names(&self) -> [Peer; 2] {
        [
            self.host().key().public().into(),
            Peer::Address((self.host().ip(), 0).into()),
        ]
    }

    pub fn is_grpc(&self) -> bool {
        self.client.style == Style::Grpc
    }

    pub fn target(&self, node: Node, is_grpc: bool) -> String {
        if is_grpc {
            format!("http://server{node}:80")
        } else {
            self.nodes[node].ticket.clone()
        }
    }

    /// Opens another channel of the client, without an offer.
    pub async fn channel(&self, node: Node, is_grpc: bool) -> Channel {
        open(
            connect(self.target(node, is_grpc)),
            self,
            self.servers,
            Style::Iroh,
            &self.client.metrics,
        )
        .await
    }

    /// Opens a group with one address of each server. Also returns these addresses.
    pub async fn group(&self, style: Style) -> (Group, Caller, Vec<String>) {
        let targets = Vec::from_iter(
            (0..self.servers).map(|it| self.target(it, !style.offers() && self.one_in(2))),
        );
        let group = open(
            Group::connect(&targets),
            self,
            self.servers,
            style,
            &self.client.metrics,
        )
        .await;
        (
            group.clone(),
            self.forward().through(group.channel()),
            targets,
        )
    }

    pub fn shape(&self) -> Shape {
        self.pick(&Shape::ANSWERED)
    }

    /// Returns a call of any shape that takes about this time, in its handler or between its items.
    pub fn lasting(&self, time: Duration) -> Plan {
        let plan = Plan {
            gap: SECOND,
            has_metadata: self.one_in(3),
            ..self.shape().quick()
        };
        match plan.duration().as_secs() as u32 {
            gaps @ 1.. if self.one_in(2) => Plan {
                gap: time / gaps,
                ..plan
            },
            _ => Plan {
                gap: Duration::ZERO,
                work: time,
                request_bytes: self.pick(&[0, 0, 0, 70_000]),
                ..plan
            },
        }
    }

    pub fn dials(&self) -> usize {
        self.facts().dials.len()
    }

    /// Shuts a server down in a task, which returns the time that this has taken.
    pub fn shut_down(&mut self, node: Node) -> JoinHandle<Duration> {
        let (serving, began) = (
            self.nodes[node].serving.take().unwrap(),
            tokio::time::Instant::now(),
        );
        self.note(format!("shuts server{node} down"));
        self.hosts[node].spawn(async move {
            serving.shutdown().await;
            began.elapsed()
        })
    }

    /// Ends the process of a server, and starts it again after a pause.
    pub async fn replace(&mut self, node: Node, pause: Duration) {
        // The last packets leave before the process ends.
        sleep(10 * MS).await;
        self.hosts[node].crash();
        sleep(pause).await;
        self.nodes[node] = Server::start(&self.ledger, node).await;
    }

    /// Checks that all handlers end at once.
    pub async fn settle(&self) {
        sleep(SLACK).await;
        assert_eq!(self.running(), 0, "handlers outlast their calls");
    }

    pub async fn finish(self) -> Ledger {
        let script = self.facts().script.take();
        drop(script);
        // Only a connection with a crashed or silent peer may outlast its channel.
        let patience = SECOND
            * if self.facts().troubles.is_empty() {
                6
            } else {
                100
            };
        finish(&self.ledger, vec![self.client], self.nodes, patience).await;
        self.ledger
    }
}

impl Deref for Rig {
    type Target = Ledger;

    fn deref(&self) -> &Ledger {
        &self.ledger
    }
}

impl Caller {
    /// Starts several calls at once.
    pub fn burst(&self, count: usize, mut plan: impl FnMut() -> Plan) -> Calls {
        Calls((0..count).map(|_| self.start(plan())).collect())
    }

    /// Starts calls at an interval, in the background.
    pub fn steadily(
        &self,
        count: u32,
        interval: Duration,
        mut plan: impl FnMut() -> Plan,
    ) -> Calls {
        Calls(Vec::from_iter((0..count).map(|number| {
            let (this, plan) = (self.clone(), plan());
            self.ledger.hosts[self.from].spawn(async move {
                sleep(interval * number).await;
                Box::pin(this.make(plan)).await
            })
        })))
    }
}

/// Calls in flight.
pub struct Calls(Vec<JoinHandle<Outcome>>);

impl Calls {
    pub async fn ended(self) -> Vec<Outcome> {
        try_join_all(self.0).await.unwrap()
    }

    pub async fn each(self, check: impl Fn(&Outcome) -> &Outcome) {
        self.ended().await.iter().for_each(|it| _ = check(it));
    }
}
