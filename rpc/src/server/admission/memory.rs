//! [`InboundMemory`]: divides the memory for requests among the callers of a router, on all its transports.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
};

use super::group::ClientGroup;
use crate::{
    call::{Allowance, Peer, Standing, Total, Usage},
    platform::lock,
};

/// The total of a router, and what each caller uses of it. The clones of the router share this value.
#[derive(Debug, Default)]
pub(crate) struct InboundMemory {
    pub(crate) total: Arc<Total>,
    callers: Mutex<HashMap<ClientGroup, Weak<Usage>>>,
}

impl InboundMemory {
    /// Returns the allowance of a new connection, or of one request that another HTTP server has received.
    pub(crate) fn allowance(
        &self,
        peer: &Peer,
        standing: Option<Standing>,
        is_connection: bool,
    ) -> Allowance {
        let mut callers = lock(&self.callers);
        if callers.len() == callers.capacity() {
            callers.retain(|_, usage| usage.strong_count() > 0);
        }
        let known = callers.entry(ClientGroup::of(peer)).or_default();
        let usage = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&usage);
        drop(callers);
        Allowance::new(Arc::clone(&self.total), usage, standing, is_connection)
    }
}
