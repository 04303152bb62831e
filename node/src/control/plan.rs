//! The steps of a move, and the transports that follow from a [`Plan`].
//!
//! A move first opens the target for one service after the other. Until all of them have passed,
//! nothing depends on the target, so going back loses no call. Only the last step closes the old
//! transport. Raft keeps gRPC as a fallback until the end, because going back needs a quorum.

use blixard_rpc::runner::{Carry, Mode, Prefer, Transport};

use super::api::{Move, Plan};

/// Short and full names of the services, from the least critical one to Raft.
pub(crate) const SERVICES: [(&str, &str); 9] = [
    ("status", "blixard.status.v1.StatusService"),
    ("health", "blixard.node.v1.NodeHealthService"),
    ("token", "blixard.token.v1.TokenService"),
    ("image", "blixard.image.v1.ImageService"),
    ("vm", "blixard.vm.v1.VmService"),
    ("cluster", "blixard.cluster.v1.ClusterService"),
    ("store", "raft_cluster.v1.Node"),
    ("kv", "blixard.kv.v1.KvService"),
    (RAFT, "blixard.raft.v1.RaftService"),
];

pub(super) const RAFT: &str = "raft";

/// Key of the plan in the replicated map.
pub(super) const KEY: &str = "transports";

/// Returns the short name of a service, given any of its names.
pub(crate) fn service_named(name: &str) -> Option<&'static str> {
    let is_named = |(short, full): &(&str, &str)| {
        let last = full.rsplit('.').next().unwrap_or(full);
        [short, full, last]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name))
    };
    SERVICES.into_iter().find(is_named).map(|it| it.0)
}

pub(super) fn transport(name: &str) -> Transport {
    if name == Transport::Grpc.name() {
        Transport::Grpc
    } else {
        Transport::Iroh
    }
}

/// Returns the transports of a service after a move.
pub(super) fn settled(service: &str, on: Transport) -> Carry {
    match (on, service) {
        (Transport::Iroh, _) => Carry::Iroh,
        // Holders of tokens and nodes that fetch images have only iroh.
        (Transport::Grpc, "cluster" | "image") => Carry::Both(Prefer::Grpc),
        (Transport::Grpc, _) => Carry::Grpc,
    }
}

impl Plan {
    /// Returns the transports of a service whose configuration file says `configured`.
    pub(super) fn carry(&self, service: &str, configured: Carry) -> Carry {
        let before = self
            .moved
            .get(service)
            .map_or(configured, |it| settled(service, transport(it)));
        let has_reached = |it: &&Move| {
            it.services
                .iter()
                .take(it.step as usize)
                .any(|it| it == service)
        };
        let Some(moving) = self.moving.as_ref().filter(has_reached) else {
            return before;
        };
        let to = transport(&moving.to);
        let keeps_fallback = service == RAFT && to == Transport::Iroh;
        match before {
            _ if moving.is_closing() && !keeps_fallback => settled(service, to),
            _ if before.on(to) => before,
            _ => Carry::Both(before.prefer()),
        }
    }

    /// Returns the transport on which a member sends Raft messages.
    pub(super) fn raft(&self, configured: Mode) -> Mode {
        match self.carry(RAFT, carry_of(configured)) {
            Carry::Iroh => Mode::Iroh,
            Carry::Grpc => Mode::Grpc,
            Carry::Both(_) => Mode::Dual,
        }
    }

    /// Proceeds to the next step, or completes the move.
    pub(super) fn advance(&mut self) {
        if let Some(done) = self.moving.take_if(|it| it.is_closing()) {
            self.moved
                .extend(done.services.into_iter().map(|it| (it, done.to.clone())));
        } else if let Some(moving) = &mut self.moving {
            moving.step += 1;
        }
    }
}

pub(super) const fn carry_of(mode: Mode) -> Carry {
    match mode {
        Mode::Iroh => Carry::Iroh,
        Mode::Grpc => Carry::Grpc,
        Mode::Dual => Carry::Both(Prefer::Iroh),
    }
}

impl Move {
    pub(super) const fn is_closing(&self) -> bool {
        self.step as usize > self.services.len()
    }

    /// Describes each step.
    pub(crate) fn steps(&self) -> Vec<String> {
        let opened = self
            .services
            .iter()
            .map(|it| format!("open {} for {it}", self.to));
        let close = format!("close {}", transport(&self.to).other().name());
        let steps = ["measure the baseline".to_owned()]
            .into_iter()
            .chain(opened)
            .chain([close]);
        (1..)
            .zip(steps)
            .map(|(number, it)| format!("[{number}/{}] {it}", self.services.len() + 2))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_transport_closes_last_and_raft_keeps_its_fallback() {
        let services = ["kv", RAFT].map(str::to_owned).to_vec();
        let mut plan = Plan {
            moving: Some(Move {
                to: "iroh".into(),
                services,
                ..Move::default()
            }),
            ..Plan::default()
        };
        for expected in [
            "grpc grpc",
            "both grpc",
            "both both",
            "iroh both",
            "iroh iroh",
        ] {
            assert_eq!(
                ["kv", RAFT]
                    .map(|it| plan.carry(it, Carry::Grpc).name())
                    .join(" "),
                expected
            );
            assert_eq!(plan.carry("vm", Carry::Grpc), Carry::Grpc);
            plan.advance();
        }
    }
}
