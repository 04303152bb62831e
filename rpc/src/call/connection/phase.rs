//! [`Phase`]: the state machine of a connection, without I/O.

use crate::message::Status;

/// Phase of a connection. The statuses give the reason.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// The transport has not finished its handshake.
    Dialling,
    Ready,
    /// The peer is silent. Calls continue, because an outage looks like a crash.
    Suspect(Status),
    /// Calls in flight continue, and new calls are refused.
    Draining(Status),
    Closed(Status),
}

impl Phase {
    /// Enters the phase that the transport has observed, and returns whether that is a change.
    ///
    /// Only a suspicion can be taken back: a packet that arrives during a drain must not attract calls.
    /// The first reason of a phase remains, because later ones are its consequences.
    pub(super) fn enter(&mut self, next: Self) -> bool {
        let is_allowed = matches!(
            (&*self, &next),
            (Self::Dialling | Self::Suspect(_), Self::Ready)
                | (Self::Ready, Self::Suspect(_))
                | (
                    Self::Dialling | Self::Ready | Self::Suspect(_),
                    Self::Draining(_) | Self::Closed(_)
                )
                | (Self::Draining(_), Self::Closed(_))
        );
        if is_allowed {
            *self = next;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_suspicion_is_taken_back() {
        let why = || Status::unavailable("");
        let all = [
            Phase::Dialling,
            Phase::Ready,
            Phase::Suspect(why()),
            Phase::Draining(why()),
            Phase::Closed(why()),
        ];
        let targets =
            |from: &Phase| Vec::from_iter((0..5).filter(|to| from.clone().enter(all[*to].clone())));
        assert_eq!(
            all.each_ref().map(targets),
            [&[1, 3, 4][..], &[2, 3, 4], &[1, 3, 4], &[4], &[]]
        );
    }
}
