//! The last check before a handler begins, on every transport.
//!
//! A transport refuses the calls of a connection that has ended, but a call that it has taken can still wait for a long time: for a worker,
//! for earlier one-way calls, in a layer, or for its message. Each call therefore passes [`enter`] after all these waits, and nothing waits
//! between that check and the handler.

use std::sync::Arc;

use super::oneway::forward;
use crate::{
    call::{CallState, Dispatch, Request, Response},
    message::{
        Result,
        agreement::{Claimed, Verdicts},
    },
};

/// Checks that the handler of a call may begin.
///
/// # Errors
/// Returns `UNAVAILABLE` if the peer was revoked, or its connection has ended. The values of its login are gone then.
#[inline]
pub(super) fn enter(state: &CallState) -> Result<()> {
    state.check_caller()
}

/// A service that is not generated from a trait, such as a relay or a service of tonic. Its dispatch counts as its handler.
pub(super) struct Foreign<D> {
    inner: D,
    /// Kept for a dispatch that serves one service. It may create a server for each call, which would compare the schemas each time.
    verdicts: Option<Arc<Verdicts>>,
}

impl<D> Foreign<D> {
    pub(super) const fn new(inner: D, verdicts: Option<Arc<Verdicts>>) -> Self {
        Self { inner, verdicts }
    }
}

impl<D: Dispatch> Foreign<D> {
    async fn begin(&self, mut request: Request) -> Result<Response> {
        enter(&request.state)?;
        if self.verdicts.is_some() && request.claimed != Claimed::Nothing {
            request
                .state
                .rare_mut()
                .schema
                .verdicts
                .clone_from(&self.verdicts);
        }
        self.inner.dispatch(request).await
    }
}

impl<D: Dispatch> Dispatch for Foreign<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if let Some(slot) = request.state.slot()
            && let Some(upstream) = self.inner.terminal().destination()
        {
            return Box::pin(forward(request, slot, upstream, |request| {
                self.begin(request)
            }))
            .await;
        }
        self.begin(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
