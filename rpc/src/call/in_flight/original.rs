//! [`Original`]: gives a request that a layer has built the private state of the request that it replaces.

use std::sync::Arc;

use crate::{
    call::{
        identity::Peer,
        payload::Compression,
        request::{Method, Request},
        state::{Attempt, CallState, Extensions, Lineage},
    },
    message::{SizeLimits, agreement::Claimed},
};

/// The parts of a request that a layer cannot copy.
#[derive(Clone, Debug)]
pub(crate) struct Original {
    method: Method,
    lineage: Lineage,
    state: CallState,
    attempt: Attempt,
    claimed: Claimed,
    sizes: SizeLimits,
    compression: Option<Arc<Compression>>,
    extensions: Extensions,
}

impl Original {
    #[inline]
    pub(crate) fn of(request: &mut Request) -> Self {
        if request.lineage == Lineage::New {
            request.lineage = Lineage::Kept;
        }
        Self {
            method: request.method.clone(),
            lineage: request.lineage,
            state: request.state.clone(),
            attempt: request.attempt.clone(),
            claimed: request.claimed,
            sizes: request.sizes,
            compression: request.compression.clone(),
            extensions: request.extensions.clone(),
        }
    }

    /// Completes `request` if the layer has built it.
    #[inline]
    pub(crate) fn pass_to(&self, request: &mut Request) {
        if request.lineage == Lineage::New {
            self.clone().complete(request);
        }
    }

    #[cold]
    fn complete(self, request: &mut Request) {
        (request.lineage, request.sizes) = (self.lineage, self.sizes);
        if request.extensions.is_empty() {
            request.extensions = self.extensions;
        }
        // A new request claims to come from this process, which a rule may trust.
        let verified = self
            .state
            .arrival
            .as_ref()
            .and_then(|arrival| arrival.peer.as_ref());
        if let (Peer::Memory, Some(verified)) = (&request.peer, verified) {
            request.peer = verified.clone();
        }
        if request.method.path() == self.method.path() {
            (request.state, request.attempt) = (self.state, self.attempt);
            (request.claimed, request.compression) = (self.claimed, self.compression);
        } else {
            request.state = self.state.of_same_caller();
        }
    }
}
