//! Answers the calls of [`Inspect`] from the list of connected peers.

use std::sync::Arc;

use super::api::{
    Call, Calls, Connection, Connections, Incident, Inspect, InspectServer, InspectService, Limit,
    Overview, Query,
};
use crate::{
    call::{Layer as _, Peer, connection::NetworkPath},
    message::{Result, Status},
    middleware::{Authorize, Authorizer},
    platform::Instant,
    server::{
        Router,
        peers::{Activity, ConnectedPeers, Incidents, Running, Session, shortened},
    },
};

impl Router {
    /// Adds the service for `blixard inspect`, which only callers that `rule` permits may call. The
    /// layers of the router apply too. A second call replaces the rule.
    ///
    /// It shows the connections on which this router is served, but not those of the program's other
    /// channels, and no calls in memory.
    ///
    /// ```
    /// use blixard_rpc::{Peer, Router, middleware::Allow};
    ///
    /// # let operator = Peer::Key([0; 32]);
    /// let router = Router::new().inspect(Allow::peers([operator]));
    /// ```
    #[must_use]
    pub fn inspect(mut self, rule: impl Authorizer) -> Self {
        let rule = Authorize::new(rule);
        let add = move |mut router: Self| {
            let (peers, service) = (
                router.peers.get_or_insert_default().clone(),
                InspectService::descriptor(),
            );
            peers.inspect();
            let server = InspectServer::new(Answers {
                peers,
                since: Instant::now(),
            });
            router
                .without(service)
                .add_dispatch(service, rule.layer(server))
        };
        self.add_inspection = Some(Arc::new(add.clone()));
        add(self)
    }
}

struct Answers {
    peers: ConnectedPeers,
    since: Instant,
}

impl Answers {
    /// Returns the connections with the peer and the transport of `query`, and whether they are listed.
    fn sessions(&self, query: &Query) -> impl Iterator<Item = (Session, Arc<Activity>, bool)> {
        self.peers
            .connections()
            .into_iter()
            .filter_map(|(session, is_listed)| {
                let activity = Arc::clone(session.activity()?);
                query
                    .matches(session.peer(), activity.transport, || {
                        route(activity.traffic().path)
                    })
                    .then_some((session, activity, is_listed))
            })
    }
}

impl Inspect for Answers {
    async fn connections(&self, query: Query) -> Result<Connections> {
        let takes_all = query.method.is_empty() && query.min_age.is_zero();
        let all = self
            .sessions(&query)
            .filter(|it| takes_all || query.calls_of(&it.1).next().is_some());
        let (page, total, next) = query.page(all.map(|it| (it.0.number().into(), it)))?;
        let connections = page
            .iter()
            .map(|(session, activity, is_listed)| describe(session, activity, *is_listed))
            .collect();
        Ok(Connections {
            connections,
            total,
            next,
        })
    }

    async fn calls(&self, query: Query) -> Result<Calls> {
        let all = self.sessions(&query).flat_map(|(session, activity, _)| {
            query.calls_of(&activity).map(move |(slot, call)| {
                // The connection and the slot order the calls of the same microsecond.
                let micros = call.began.saturating_duration_since(self.since).as_micros();
                (
                    micros << 72 | u128::from(session.number()) << 24 | slot as u128,
                    (session.clone(), call),
                )
            })
        });
        let (page, total, next) = query.page(all)?;
        let calls = page.iter().map(|(session, call)| Call {
            connection: session.number(),
            peer: name(session.peer()),
            is_outgoing: call.is_outgoing,
            method: shortened(call.method.path()).to_owned(),
            age: call.began.elapsed(),
            time_left: call
                .deadline
                .map(|it| it.saturating_duration_since(Instant::now())),
        });
        Ok(Calls {
            calls: calls.collect(),
            total,
            next,
        })
    }

    async fn overview(&self, query: Query) -> Result<Overview> {
        let journal = self.peers.journal().unwrap_or_default();
        let latest = |all: &Incidents| {
            let all = all
                .latest()
                .into_iter()
                .filter(|it| query.matches(&it.peer, it.transport, String::new));
            all.map(|it| Incident {
                peer: name(&it.peer),
                transport: it.transport.to_owned(),
                reason: it.reason,
                age: it.at.elapsed(),
                count: it.count,
            })
            .collect()
        };
        // Each transport reports the total of memory that they share.
        let mut gauges = journal.gauges();
        let is_total = |name: &str| name == crate::call::Total::SETTING;
        let mut totals = 0;
        gauges.retain(|(name, _)| {
            totals += usize::from(is_total(name));
            !is_total(name) || totals == 1
        });
        let limits = gauges.into_iter().map(|(name, (used, limit))| Limit {
            name: name.to_owned(),
            used: used as u64,
            limit: limit as u64,
        });
        Ok(Overview {
            disconnects: latest(&journal.disconnects),
            refusals: latest(&journal.refusals),
            limits: limits.collect(),
        })
    }
}

impl Query {
    fn matches(&self, peer: &Peer, transport: &str, route: impl FnOnce() -> String) -> bool {
        let has = |peer: &Peer| contains(&name(peer), &self.peer);
        (self.transport.is_empty() || self.transport == transport)
            && (self.peer.is_empty()
                || has(peer)
                || contains(&route(), &self.peer)
                || peer.key().is_some_and(|it| has(&Peer::Key(*it))))
    }

    fn calls_of<'a>(
        &'a self,
        activity: &Activity,
    ) -> impl Iterator<Item = (usize, Running)> + use<'a> {
        activity.calls().into_iter().filter(|(_, call)| {
            let is_own = !call.is_outgoing
                && call
                    .method
                    .descriptor()
                    .is_some_and(|it| it.service().name == InspectService::descriptor().name);
            !is_own
                && call.began.elapsed() >= self.min_age
                && contains(call.method.path(), &self.method)
        })
    }

    /// Returns a page of `all`, their number, and the position of the next page. Positions do not
    /// change, so the pages neither skip nor repeat an item while others come and go.
    fn page<T>(&self, all: impl Iterator<Item = (u128, T)>) -> Result<(Vec<T>, u64, String)> {
        let after = Some(&self.after)
            .filter(|it| !it.is_empty())
            .map(|it| it.parse::<u128>())
            .transpose();
        let after = after.map_err(|_| {
            Status::invalid_argument("`after` must be the `next` of the previous page")
        })?;
        let size = if self.page_size == 0 {
            MAX_PAGE_SIZE
        } else {
            self.page_size.min(MAX_PAGE_SIZE)
        } as usize;
        let mut total = 0;
        let mut rest = Vec::from_iter(all.inspect(|_| total += 1).filter(|it| Some(it.0) > after));
        rest.sort_unstable_by_key(|it| it.0);
        let next = rest
            .get(size)
            .map_or_else(String::new, |_| rest[size - 1].0.to_string());
        Ok((
            rest.into_iter().take(size).map(|it| it.1).collect(),
            total,
            next,
        ))
    }
}

fn describe(session: &Session, activity: &Activity, is_listed: bool) -> Connection {
    let (traffic, calls) = (activity.traffic(), activity.calls());
    let count = |is_outgoing| {
        calls
            .iter()
            .filter(|it| it.1.is_outgoing == is_outgoing)
            .count() as u64
    };
    Connection {
        id: session.number(),
        peer: name(session.peer()),
        transport: activity.transport.to_owned(),
        state: session.state_name().to_owned(),
        is_listed,
        is_callable: session.is_callable(),
        path: route(traffic.path),
        round_trip: traffic.round_trip,
        age: session.lifecycle().since.elapsed(),
        received_bytes: traffic.received_bytes,
        sent_bytes: traffic.sent_bytes,
        incoming_calls: count(false),
        outgoing_calls: count(true),
    }
}

fn route(path: Option<NetworkPath>) -> String {
    match path {
        Some(NetworkPath::Direct(address)) => address.to_string(),
        Some(NetworkPath::Relay(relay)) => shortened(&relay).to_owned(),
        _ => String::new(),
    }
}

fn name(peer: &Peer) -> String {
    shortened(&peer.to_string()).to_owned()
}

fn contains(text: &str, part: &str) -> bool {
    part.is_empty()
        || text
            .as_bytes()
            .windows(part.len())
            .any(|it| it.eq_ignore_ascii_case(part.as_bytes()))
}

/// Maximum number of connections or calls in one answer.
pub(super) const MAX_PAGE_SIZE: u32 = 1000;
