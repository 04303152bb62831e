//! [`CallState`]: what the framework itself knows about a call, apart from the values of users.

use std::{any::Any, fmt, sync::Arc};

use super::rare::{Purpose, Rare};
#[cfg(feature = "grpc")]
use crate::call::identity::HttpCaller;
use crate::{
    call::{
        identity::Peer,
        memory::Allowance,
        oneway::{Delivery, SequenceSlot},
        shutdown::Shutdown,
    },
    message::Result,
};

/// The private state of a call. Most calls only share the [`Arrival`] of their connection, and allocate nothing.
#[derive(Clone, Default)]
pub(crate) struct CallState {
    /// `None` until a server has received the call.
    pub(crate) arrival: Option<Arc<Arrival>>,
    rare: Option<Arc<Rare>>,
}

/// The facts of the connection on which a call has arrived.
#[derive(Clone, Default)]
pub(crate) struct Arrival {
    /// The caller that the transport has verified.
    pub(crate) peer: Option<Peer>,
    pub(crate) shutdown: Option<Shutdown>,
    /// The `Session` of the connection. The servers of tonic and axum have none.
    pub(crate) session: Option<Arc<dyn Lifeline>>,
    /// Stands in for the session where a revocation cannot close the connection.
    pub(crate) revocation: Option<Arc<dyn Lifeline>>,
    /// Pays for the decoded requests. `None` if the caller is in this process.
    pub(crate) memory: Option<Arc<Allowance>>,
    #[cfg(feature = "grpc")]
    pub(crate) http: Option<HttpCaller>,
}

/// A right to call that can end while a call waits. The implementations are on a higher floor.
pub(crate) trait Lifeline: Any + Send + Sync {
    /// Returns the refusal of further handlers, if the right has ended.
    fn check(&self) -> Result<()>;
}

/// How far a request has come since it was built. A layer that builds a new request resets this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lineage {
    New,
    /// A layer has kept the `Original` of the request.
    Kept,
    /// A router has passed the request to its layers. Its services accept no others from these layers.
    Routed,
}

impl CallState {
    pub(crate) const fn new() -> Self {
        Self {
            arrival: None,
            rare: None,
        }
    }

    #[inline]
    pub(crate) fn rare(&self) -> Option<&Rare> {
        self.rare.as_deref()
    }

    pub(crate) fn rare_mut(&mut self) -> &mut Rare {
        Arc::make_mut(self.rare.get_or_insert_default())
    }

    #[inline]
    pub(crate) fn keeps_sending(&self) -> bool {
        self.rare().is_some_and(|rare| rare.streams.keeps_sending)
    }

    #[inline]
    pub(crate) fn purpose(&self) -> Purpose {
        self.rare().map_or(Purpose::Call, |rare| rare.purpose)
    }

    /// Returns the delivery of a one-way call, on the client.
    #[inline]
    pub(crate) fn delivery(&self) -> Option<Arc<Delivery>> {
        self.rare()?.oneway.delivery.as_ref()?.upgrade()
    }

    /// Lets `delivery` follow a new attempt of the call.
    pub(crate) fn attach(&mut self, delivery: &Arc<Delivery>) {
        delivery.begin_attempt();
        self.rare_mut().oneway.delivery = Some(Arc::downgrade(delivery));
    }

    /// Returns the place of a one-way call in its sequence, on the server.
    #[inline]
    pub(crate) fn slot(&self) -> Option<Arc<SequenceSlot>> {
        self.rare()?.oneway.slot.clone()
    }

    #[inline]
    pub(crate) fn is_forwarded(&self) -> bool {
        self.rare().is_some_and(|rare| rare.is_forwarded)
    }

    #[inline]
    pub(crate) const fn has_arrived(&self) -> bool {
        self.arrival.is_some()
    }

    /// Returns whether a client that sends the call does so on behalf of a caller from which this process has received it.
    #[inline]
    pub(crate) fn is_for_another(&self) -> bool {
        self.has_arrived() || self.is_forwarded()
    }

    /// Returns the state of a call that a handler passes on to the same method of another server.
    #[cold]
    pub(crate) fn forwarded() -> Self {
        let mut state = Self::new();
        state.rare_mut().is_forwarded = true;
        state
    }

    #[inline]
    pub(crate) fn shutdown(&self) -> Option<&Shutdown> {
        self.arrival.as_ref()?.shutdown.as_ref()
    }

    /// Returns the state of another call of the same caller.
    pub(crate) fn of_same_caller(&self) -> Self {
        let mut other = Self {
            arrival: self.arrival.clone(),
            rare: None,
        };
        if self.is_forwarded() {
            other.rare_mut().is_forwarded = true;
        }
        other
    }

    /// Checks that the caller has neither lost its connection nor been revoked.
    #[inline]
    pub(crate) fn check_caller(&self) -> Result<()> {
        let Some(arrival) = &self.arrival else {
            return Ok(());
        };
        if let Some(revocation) = &arrival.revocation {
            revocation.check()?;
        }
        match &arrival.session {
            Some(session) => session.check(),
            None => Ok(()),
        }
    }

    /// Returns the `Session` or the `HttpCaller`, which users read like extensions. A forwarded call has no session, because the
    /// connection is that of its proxy.
    pub(crate) fn get<T: Any>(&self) -> Option<&T> {
        let arrival = self.arrival.as_ref()?;
        #[cfg(feature = "grpc")]
        if let Some(http) = &arrival.http
            && let Some(http) = (http as &dyn Any).downcast_ref()
        {
            return Some(http);
        }
        let session: &dyn Any = arrival.session.as_deref()?;
        session.downcast_ref().filter(|_| !self.is_forwarded())
    }
}

impl fmt::Debug for CallState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallState").finish_non_exhaustive()
    }
}
