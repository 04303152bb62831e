//! Generates a scenario: rounds of calls around a few faults, a recovery, and an orderly end.

use std::time::Duration;

use blixard_rpc::{
    Code, ConnectClient as _, Peer,
    inspect::{Inspect as _, InspectClient, Query},
    runner::{Carry, Prefer},
    testing::Simulation,
};
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    caller::Caller,
    calls::All,
    causes::{Kind, Trouble},
    gateway::Gateway,
    ledger::{Hook, Ledger, Node},
    nodes::{Client, Server, Style, finish, layered, members},
    plan::Step,
    settings::{SECOND, Settings},
};

pub async fn run(sim: Simulation) -> Ledger {
    let [servers, clients] = [0; 2].map(|_| sim.random(1..4) as usize);
    let settings = Settings {
        servers,
        clients,
        max_calls: 16,
        is_mixed: true,
        is_quiet: sim.random(0..8) == 0,
        ..Settings::draw(&sim)
    };
    let ledger = Ledger::new(sim, settings);
    let mut it = Scenario {
        ledger: ledger.clone(),
        servers: Vec::new(),
        clients: Vec::new(),
        gateways: Vec::new(),
        subscriptions: Vec::new(),
        repairs: Vec::new(),
        frozen: Vec::new(),
    };
    for node in 0..ledger.servers {
        it.servers.push(Server::start(&ledger, node).await);
    }
    for node in ledger.servers..ledger.hosts.len() {
        it.clients
            .push(Client::start(&ledger, node, ledger.pick(&Style::ALL), &it.servers).await);
    }
    for (node, client) in (ledger.servers..).zip(&it.clients) {
        it.gateways
            .push(Gateway::start(&ledger, node, client.channel.clone()).await);
    }
    it.crowd().await;
    sleep(SECOND).await;
    for _ in 0..ledger.random(1..3) {
        it.work().await;
        for _ in 0..ledger.random(1..4) {
            it.fault().await;
            it.work().await;
            sleep(ledger.pick(&[0, 0, 1, 4, 8, 25, 90]) * SECOND).await;
        }
        it.repair();
        it.work().await;
        let ends = ledger
            .facts()
            .troubles
            .iter()
            .filter(|it| it.ended.is_some())
            .map(|it| it.lasts_until(&ledger.settings))
            .max();
        sleep(ends.unwrap_or_default().saturating_sub(ledger.elapsed()) + 4 * SECOND).await;
    }
    it.crowd().await;
    it.work().await;
    it.end().await;
    ledger
}

struct Scenario {
    ledger: Ledger,
    servers: Vec<Server>,
    clients: Vec<Client>,
    gateways: Vec<Option<Gateway>>,
    subscriptions: Vec<(Node, JoinHandle<()>)>,
    /// Record the ends of the current faults.
    repairs: Vec<Box<dyn FnOnce()>>,
    frozen: Vec<Node>,
}

impl Scenario {
    /// Starts a few operations, and leaves them running.
    async fn work(&mut self) {
        let ledger = self.ledger.clone();
        for _ in 0..ledger.random(2..10) {
            let at = ledger.below(self.clients.len());
            let is_reverse = self.clients[at].style.offers() && ledger.below(2) == 0;
            let caller = if is_reverse {
                self.reverse(at)
            } else {
                self.relayed(at).unwrap_or_else(|| self.forward(at))
            };
            let (from, group) = (
                caller.from,
                self.clients[at]
                    .group
                    .clone()
                    .filter(|_| !is_reverse && !caller.is_relayed),
            );
            let host = &ledger.hosts[from];
            match (ledger.below(17), group) {
                (0 | 1, _) => drop(host.spawn(caller.post())),
                (2 | 3, _) => drop(host.spawn(caller.flush(false))),
                (4, _) if self.subscriptions.len() < 4 => {
                    self.subscriptions.push((from, host.spawn(caller.follow())))
                }
                (5, Some(group)) => drop(host.spawn(caller.quorum(group))),
                (6, Some(group)) => drop(host.spawn(caller.broadcast(All::Members(group)))),
                (6, _) if is_reverse => drop(
                    host.spawn(caller.broadcast(All::Agents(self.servers[from].peers.clone()))),
                ),
                (7 | 8, _) => drop(host.spawn(caller.call_versions())),
                (9, _) => self.intrude(at),
                _ => drop(host.spawn(caller.call())),
            }
            sleep(Duration::from_millis(
                ledger.pick(&[0, 0, 1, 2, 3, 20, 400]),
            ))
            .await;
        }
    }

    fn forward(&self, at: usize) -> Caller {
        let (ledger, client) = (&self.ledger, &self.clients[at]);
        let channel = client
            .group
            .as_ref()
            .filter(|_| ledger.below(2) == 0 && client.close.is_none())
            .map_or_else(|| client.channel.clone(), |it| it.channel());
        let (channel, waits) = layered(ledger, channel, &client.metrics);
        Caller {
            ledger: ledger.clone(),
            from: ledger.servers + at,
            to: client.servers.clone(),
            channel,
            waits,
            posted: client.posted.clone(),
            metrics: client.metrics.clone(),
            is_duplex: client.style.offers(),
            close: client.close.clone(),
            is_removed: false,
            is_relayed: false,
        }
    }

    fn relayed(&self, at: usize) -> Option<Caller> {
        let gateway = self.gateways[at]
            .as_ref()
            .filter(|_| self.ledger.one_in(2))?;
        let (channel, waits) = layered(
            &self.ledger,
            gateway.channel.clone(),
            &self.clients[at].metrics,
        );
        Some(Caller {
            channel,
            waits,
            posted: gateway.posted.clone(),
            is_duplex: false,
            is_relayed: true,
            ..self.forward(at)
        })
    }

    /// Sometimes fills the connections of a client, when its other calls have ended.
    async fn crowd(&self) {
        let (ledger, at) = (&self.ledger, self.ledger.below(self.clients.len()));
        if !ledger.one_in(4) {
            return;
        }
        while ledger.running() > 0 {
            sleep(SECOND).await;
        }
        let caller = self.forward(at);
        ledger.hosts[caller.from]
            .spawn(caller.crowd())
            .await
            .unwrap();
    }

    /// Lets the stranger try a server of this client, which has a rule, or its gateway, which needs the secret of its ticket.
    fn intrude(&self, at: usize) {
        let (ledger, server) = (&self.ledger, self.ledger.pick(&self.clients[at].servers));
        let mut targets = vec![
            self.servers[server].ticket.clone(),
            format!("http://server{server}:80"),
        ];
        targets.extend(
            self.gateways[at]
                .iter()
                .filter_map(|gateway| gateway.address.clone()),
        );
        let intrusion = self
            .forward(at)
            .intrude(ledger.pick(&targets), self.servers[server].peers.clone());
        ledger.host("stranger").spawn(intrusion);
    }

    fn reverse(&self, at: usize) -> Caller {
        let (ledger, client) = (&self.ledger, &self.clients[at]);
        let from = if client.group.is_some() {
            ledger.below(ledger.servers)
        } else {
            client.servers[0]
        };
        let (server, to) = (&self.servers[from], ledger.servers + at);
        let channel = server.peers.channel(ledger.hosts[to].key().public());
        let (channel, waits) = layered(ledger, channel, &server.metrics);
        Caller {
            ledger: ledger.clone(),
            from,
            to: vec![to],
            channel,
            waits,
            posted: server.posted[to].clone(),
            metrics: server.metrics.clone(),
            is_duplex: true,
            close: client.close.clone(),
            is_removed: !client.servers.contains(&from),
            is_relayed: false,
        }
    }

    async fn fault(&mut self) {
        let ledger = self.ledger.clone();
        let at = ledger.below(self.clients.len());
        let (client, server) = (ledger.servers + at, ledger.pick(&self.clients[at].servers));
        let pair @ [node, _] = ledger.pick(&[[client, server], [server, client]]);
        let [one, other] = pair.map(|it| &ledger.hosts[it]);
        let is_awake = !pair.iter().any(|it| self.frozen.contains(it));
        match ledger.below(20) {
            kind @ 0..=4 => {
                match kind {
                    0 | 1 => self.lasting(pair, Kind::Silence),
                    2 | 3 => self.lasting(pair, Kind::SlowLink),
                    _ => ledger.trouble(pair, Kind::Reset)(),
                }
                match kind {
                    0 => ledger.partition(one, other),
                    1 => ledger.block(one, other),
                    2 => ledger.delay(
                        one,
                        other,
                        Duration::from_millis(ledger.pick(&[20, 150, 700])),
                    ),
                    3 => ledger.throttle(one, other, ledger.pick(&[10_000, 300_000])),
                    _ => ledger.reset(one, other),
                }
            }
            5 | 6 => {
                self.lasting([node; 2], Kind::Silence);
                self.frozen.push(node);
                one.freeze();
            }
            7 | 8 => self.crash(node).await,
            9 | 10 if is_awake => {
                let ended = ledger.trouble([server; 2], Kind::Restart);
                ledger.hosts[client].spawn(self.forward(at).load());
                sleep(Duration::from_millis(ledger.random(100..200))).await;
                ledger.note(format!("restarts server{server}"));
                ledger.hosts[server]
                    .run(self.servers[server].serving.take().unwrap().shutdown())
                    .await;
                // The last packets leave before the process ends.
                sleep(SECOND / 10).await;
                ledger.hosts[server].crash();
                self.servers[server] = Server::start(&ledger, server).await;
                ended();
            }
            11 => {
                let (fails, reports) = ledger.pick(&[(true, true), (true, false), (false, true)]);
                ledger.note(format!(
                    "server{server} is sick: fails {fails}, reports {reports}"
                ));
                self.lasting([server; 2], Kind::Sick { fails, reports });
                if self.clients[at].group.is_some() {
                    ledger.hosts[client].spawn(self.forward(at).load());
                    sleep(4 * SECOND).await;
                }
            }
            12 if is_awake => self.migrate(server),
            13 if is_awake => self.close(at),
            14 if is_awake => {
                ledger.trouble(pair, Kind::Reset)();
                self.servers[server]
                    .peers
                    .close(ledger.hosts[client].key().public(), "kicked");
            }
            15 if is_awake => self.revoke(client, server),
            16 => {
                let hook = (server, ledger.pick(&[Hook::Admit, Hook::Login]));
                ledger.note(format!("locks {hook:?}"));
                ledger
                    .facts()
                    .hooks
                    .insert(hook, Step::Fail(Code::Unavailable));
                self.lasting([server; 2], Kind::Locked);
                ledger.trouble(pair, Kind::Reset)();
                ledger.reset(one, other);
            }
            17 | 18 => {
                ledger.note(format!("server{server} refuses some calls"));
                self.lasting([server; 2], Kind::Flaky);
                ledger.hosts[client]
                    .spawn(self.relayed(at).unwrap_or_else(|| self.forward(at)).post());
            }
            _ if is_awake => self.regroup(at),
            _ => {}
        }
    }

    fn lasting(&mut self, nodes: [Node; 2], kind: Kind) {
        self.repairs
            .push(Box::new(self.ledger.trouble(nodes, kind)));
    }

    /// Kills a node, which returns with the same key.
    async fn crash(&mut self, node: Node) {
        let ledger = &self.ledger.clone();
        let (began, ended) = (ledger.elapsed(), ledger.trouble([node; 2], Kind::Crash));
        if node >= ledger.servers && ledger.below(2) == 0 {
            ledger.hosts[node].firewall();
        }
        ledger.hosts[node].crash();
        self.frozen.retain(|it| *it != node);
        sleep(ledger.pick(&[0, 1, 7]) * SECOND).await;
        match node.checked_sub(ledger.servers) {
            None => self.servers[node] = Server::start(ledger, node).await,
            Some(at) => {
                let client =
                    Client::start(ledger, node, self.clients[at].style, &self.servers).await;
                self.gateways[at] = Gateway::start(ledger, node, client.channel.clone()).await;
                let crashed = std::mem::replace(&mut self.clients[at], client);
                // A hub to which the agent does not return keeps the old connection until the limit of silence.
                let is_left =
                    |it: &Node| crashed.style.offers() && !self.clients[at].servers.contains(it);
                for server in crashed.servers.iter().copied().filter(is_left) {
                    ledger.facts().troubles.push(Trouble {
                        nodes: [server, node],
                        kind: Kind::Silence,
                        began,
                        ended: Some(began + ledger.settings.max_silence),
                    });
                }
                self.dismiss_others(at);
            }
        }
        ended();
    }

    /// Moves the services to one transport. Only dual channels can follow.
    fn migrate(&mut self, server: Node) {
        let carry = self.ledger.pick(&[Carry::Iroh, Carry::Grpc]);

        for at in 0..self.clients.len() {
            if !self.clients[at].style.is_dual() {
                self.lasting([server, self.ledger.servers + at], Kind::Moved);
            }
        }
        self.servers[server].carry(&self.ledger, server, carry);
    }

    fn revoke(&mut self, client: Node, server: Node) {
        let (ledger, peers) = (self.ledger.clone(), self.servers[server].peers.clone());
        let host = &ledger.hosts[client];
        let names = [
            Peer::from(host.key().public()),
            Peer::Address((host.ip(), 0).into()),
        ];
        ledger.note(format!("server{server} revokes {host}"));
        names.iter().for_each(|it| _ = peers.revoke(it, "stolen"));
        ledger
            .facts()
            .revoked
            .insert((client, server), Some(ledger.elapsed()));
        self.lasting([client, server], Kind::Revoked);
        self.repairs.push(Box::new(move || {
            ledger.check(
                peers.sessions().iter().all(|it| *it.peer() != names[0]),
                || "9: a revoked client is listed".to_owned(),
            );
            names.iter().for_each(|it| _ = peers.reinstate(it));
            ledger.facts().revoked.insert((client, server), None);
        }));
    }

    /// Compares the answers of inspection with the list of an idle server.
    async fn inspect(&self, server: &Server) {
        let (ledger, operator) = (&self.ledger, self.ledger.host("operator"));
        let client = operator
            .run(InspectClient::connect(&server.ticket).key(operator.key()))
            .await
            .unwrap();
        let listed = operator
            .run(client.connections(Query::default()))
            .await
            .unwrap();
        let calls = operator.run(client.calls(Query::default())).await.unwrap();
        let own = server.peers.sessions().len() as u64;
        ledger.check(
            listed.total == own && calls.calls.iter().all(|it| it.method.ends_with("News")),
            || format!("9: inspection of {own} idle connections shows {listed:?} and {calls:?}"),
        );
    }

    fn close(&mut self, at: usize) {
        let caller = Caller {
            channel: self.clients[at].channel.clone(),
            ..self.forward(at)
        };
        let (ledger, node) = (self.ledger.clone(), caller.from);
        let close = self.clients[at].close.get_or_insert_default().clone();
        // This fault has no end.
        drop(ledger.trouble([node; 2], Kind::Closed));
        self.ledger.hosts[node].spawn(async move {
            close.get_or_init(|| ());
            caller.flush(true).await;
            for server in 0..ledger.servers {
                ledger
                    .facts()
                    .dismissed
                    .entry((node, server))
                    .or_insert_with(|| ledger.elapsed());
            }
        });
    }

    fn regroup(&mut self, at: usize) {
        let (ledger, client) = (&self.ledger, &mut self.clients[at]);
        let Some(group) = client.group.as_ref().filter(|_| client.close.is_none()) else {
            return;
        };
        let (servers, targets) = members(ledger, client.style, &self.servers);
        let node = ledger.servers + at;
        ledger.note(format!("sets the members of client{node} to {servers:?}"));
        ledger.trouble([node; 2], Kind::Closed)();
        group.set(targets).unwrap();
        // These may move to servers whose faults their checks do not know.
        self.subscriptions
            .iter()
            .filter(|it| it.0 == node && !servers.iter().all(|it| client.servers.contains(it)))
            .for_each(|it| it.1.abort());
        client.servers = servers;
        self.dismiss_others(at);
    }

    fn dismiss_others(&self, at: usize) {
        let (node, dismissed) = (self.ledger.servers + at, &mut self.ledger.facts().dismissed);
        for server in 0..self.servers.len() {
            if self.clients[at].servers.contains(&server) {
                dismissed.remove(&(node, server));
            } else {
                dismissed
                    .entry((node, server))
                    .or_insert_with(|| self.ledger.elapsed());
            }
        }
    }

    fn repair(&mut self) {
        self.ledger.heal();
        self.frozen
            .drain(..)
            .for_each(|it| self.ledger.hosts[it].thaw());
        self.ledger.facts().hooks.clear();
        for (node, server) in self.servers.iter().enumerate() {
            server.carry(&self.ledger, node, Carry::Both(Prefer::Iroh));
        }
        self.repairs.drain(..).for_each(|it| it());
    }

    /// Closes or drops all channels, stops the servers, and checks that nothing is left.
    async fn end(mut self) {
        let ledger = self.ledger.clone();
        sleep(2 * SECOND).await;
        self.subscriptions.iter().for_each(|it| it.1.abort());
        if ledger.settings.is_inspected {
            // The calls of a crashed client last until the limit of silence.
            sleep(60 * SECOND).await;
            self.inspect(&self.servers[ledger.below(ledger.servers)])
                .await;
        }
        for (node, gateway) in (ledger.servers..).zip(&mut self.gateways) {
            if let Some(gateway) = gateway.take() {
                ledger.hosts[node].run(gateway.serving.shutdown()).await;
            }
        }
        for at in 0..self.clients.len() {
            self.check_states(at).await;
            if ledger.below(2) == 0 {
                self.close(at);
            }
        }
        finish(&ledger, self.clients, self.servers, 100 * SECOND).await;
    }

    /// Replaces the connections of a client twice in quick succession, and counts them in its states.
    async fn check_states(&self, at: usize) {
        let (ledger, client) = (&self.ledger, &self.clients[at]);
        let host = &ledger.hosts[ledger.servers + at];
        let event = if ledger.settings.has_logins {
            "has logged in"
        } else {
            "opens"
        };
        let counts = || {
            (
                *client.connections.lock().unwrap(),
                ledger
                    .timeline()
                    .lines()
                    .filter(|it| it.contains(&format!("{host}    {event}")))
                    .count(),
            )
        };
        let before = counts();
        ledger.trouble([ledger.servers + at; 2], Kind::Reset)();
        for _ in 0..2 {
            ledger.reset(host, &ledger.hosts[client.servers[0]]);
            host.spawn(self.forward(at).post());
            sleep(SECOND / 20).await;
        }
        let opened = counts().1 - before.1;
        sleep(SECOND).await;
        let seen = counts().0 - before.0;
        ledger.check(seen >= opened, || {
            format!("7: {host} has opened {opened} connections, and its states show {seen}")
        });
    }
}
