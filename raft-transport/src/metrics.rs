//! [`PeerStatus`]: the status of a member, and the metrics of the transport as Prometheus text.

use std::{fmt::Display, time::Duration};

use blixard_rpc::{observe::Family, runner::Transport as Route};

use crate::{
    class::{Class, Purpose},
    engine::Dropped,
    health::Standing,
    member::MemberId,
    state::{ClassCounts, Count, PeerState, Refused, TransportState},
};

/// Status of a member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeerStatus {
    /// Id of the member.
    pub id: MemberId,
    /// Transport that carries calls to the member, if known.
    pub route: Option<Route>,
    /// Status per class, in the order of [`Class::ALL`].
    pub classes: [ClassStatus; Class::ALL.len()],
}

/// Status of a member in one class.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClassStatus {
    /// Class to which the status applies.
    pub class: Class,
    /// Standing of the member.
    pub standing: Standing,
    /// Smoothed round-trip time of acknowledgements.
    pub round_trip: Option<Duration>,
    /// Number of queued messages.
    pub queued_messages: usize,
    /// Sum of the payload sizes of the queued messages, in bytes.
    pub queued_bytes: usize,
    /// Number of messages that are sent and not yet acknowledged.
    pub in_flight_messages: usize,
    /// Number of messages sent.
    pub sent_messages: u64,
    /// Number of messages received.
    pub received_messages: u64,
    /// Number of messages dropped, for any reason.
    pub dropped_messages: u64,
}

impl PeerStatus {
    pub(crate) fn of(shared: &TransportState, peer: &PeerState) -> Self {
        Self {
            id: peer.id(),
            route: peer.link(Purpose::Calls).route(shared.mode()),
            classes: Class::ALL.map(|class| {
                let queued = peer.queued(class);
                let counts = &peer.class(class).counts;
                let dropped = Dropped::ALL.map(|reason| counts.dropped(reason).get());
                ClassStatus {
                    class,
                    standing: peer.standing(class),
                    round_trip: peer.round_trip(class),
                    queued_messages: queued.messages,
                    queued_bytes: queued.bytes,
                    in_flight_messages: queued.in_flight,
                    sent_messages: counts.sent_messages.get(),
                    received_messages: counts.received_messages.get(),
                    dropped_messages: dropped.iter().sum(),
                }
            }),
        }
    }
}

/// Renders the metrics of some groups in the text format of Prometheus. With `names_groups`, each series has the label `cluster`.
pub(crate) fn render(groups: &[&TransportState], names_groups: bool) -> String {
    let mut out = String::new();
    let put = |family: &mut Family<'_>,
               group: &TransportState,
               labels: &[(&str, &dyn Display)],
               value: &dyn Display| {
        let name = [("cluster", &group.config.cluster as &dyn Display)];
        family.put(
            &[&name[..usize::from(names_groups)], labels].concat(),
            value,
        );
    };
    let peers = groups.iter().flat_map(|group| {
        group
            .peers()
            .into_iter()
            .map(|peer| (*group, PeerStatus::of(group, &peer), peer))
    });
    let peers = Vec::from_iter(peers);
    let each = || {
        peers.iter().flat_map(|(group, status, peer)| {
            status
                .classes
                .iter()
                .map(move |class| (*group, peer, class))
        })
    };
    for (name, help, count) in COUNTS {
        let mut family = Family::counter(&mut out, name, help);
        for (group, peer, ClassStatus { class, .. }) in each() {
            let value = count(&peer.class(*class).counts).get();
            put(
                &mut family,
                group,
                &[("peer", &peer.id()), ("class", class)],
                &value,
            );
        }
    }
    let help = "Messages that were dropped, by reason.";
    let mut family = Family::counter(&mut out, "blixard_raft_dropped_messages_total", help);
    for (group, peer, ClassStatus { class, .. }) in each() {
        for reason in Dropped::ALL {
            let value = peer.class(*class).counts.dropped(reason).get();
            let (id, reason) = (peer.id(), reason.name());
            put(
                &mut family,
                group,
                &[("peer", &id), ("class", class), ("reason", &reason)],
                &value,
            );
        }
    }
    for (name, help, gauge) in GAUGES {
        let mut family = Family::gauge(&mut out, name, help);
        for (group, peer, status) in each() {
            // A value that was never measured has no series.
            if let Some(value) = gauge(status) {
                put(
                    &mut family,
                    group,
                    &[("peer", &peer.id()), ("class", &status.class)],
                    &value,
                );
            }
        }
    }
    let help = "Incoming requests and messages that were refused, by reason.";
    let mut family = Family::counter(&mut out, "blixard_raft_refused_total", help);
    for group in groups {
        for reason in Refused::ALL {
            let value = group.refused.of(reason).get();
            put(&mut family, group, &[("reason", &reason.name())], &value);
        }
    }
    out
}

type CountOf = fn(&ClassCounts) -> &Count;

const COUNTS: [(&str, &str, CountOf); 6] = [
    (
        "blixard_raft_sent_messages_total",
        "Messages that were given to a connection.",
        |counts| &counts.sent_messages,
    ),
    (
        "blixard_raft_sent_bytes_total",
        "Payload bytes of these messages.",
        |counts| &counts.sent_bytes,
    ),
    (
        "blixard_raft_sent_batches_total",
        "Batches that contained these messages.",
        |counts| &counts.sent_batches,
    ),
    (
        "blixard_raft_received_messages_total",
        "Messages that were received and given to the engine.",
        |counts| &counts.received_messages,
    ),
    (
        "blixard_raft_received_bytes_total",
        "Payload bytes of these messages.",
        |counts| &counts.received_bytes,
    ),
    (
        "blixard_raft_failed_total",
        "Calls and streams that failed.",
        |counts| &counts.failed,
    ),
];

type GaugeOf = fn(&ClassStatus) -> Option<f64>;

const GAUGES: [(&str, &str, GaugeOf); 5] = [
    (
        "blixard_raft_standing",
        "Standing of the peer: 0 up, 1 suspect, 2 down.",
        |status| Some(f64::from(status.standing as u8)),
    ),
    (
        "blixard_raft_round_trip_seconds",
        "Smoothed round-trip time of acknowledgements.",
        |status| Some(status.round_trip?.as_secs_f64()),
    ),
    (
        "blixard_raft_queued_messages",
        "Messages that wait to be sent.",
        |status| Some(status.queued_messages as f64),
    ),
    (
        "blixard_raft_queued_bytes",
        "Payload bytes of these messages.",
        |status| Some(status.queued_bytes as f64),
    ),
    (
        "blixard_raft_in_flight_messages",
        "Messages that are sent and not yet acknowledged.",
        |status| Some(status.in_flight_messages as f64),
    ),
];
