//! Ends the calls of a revoked peer where the server owns no connection that it could close: in memory, and in the servers of tonic and axum.

use std::{future::ready, mem, sync::Arc, task::Poll};

use super::revocations::Revocations;
use crate::{
    call::{Arrival, Body, BoxFuture, Lifeline, Peer, Request, Response},
    message::Result,
};

/// A peer, and the list in which it can be revoked.
#[derive(Clone)]
pub(crate) struct Revocable {
    pub(super) revocations: Arc<Revocations>,
    pub(super) peer: Peer,
}

impl Revocable {
    /// Makes a call that ends, with its streams, when the peer is revoked.
    #[cold]
    pub(crate) fn call<'a>(
        self,
        mut request: Request,
        call: impl FnOnce(Request) -> BoxFuture<'a, Result<Response>>,
    ) -> BoxFuture<'a, Result<Response>> {
        if let Err(refusal) = self.check() {
            return Box::pin(ready(Err(refusal)));
        }
        let arrival = request
            .state
            .arrival
            .as_deref()
            .cloned()
            .unwrap_or_default();
        request.state.arrival = Some(Arc::new(Arrival {
            revocation: Some(Arc::new(self.clone())),
            ..arrival
        }));
        self.limit(&mut request.body);
        let answer = call(request);
        Box::pin(async move {
            let mut response = tokio::select! {
                biased;
                refusal = self.revocations.revoked(&self.peer) => return Err(refusal),
                response = answer => response?,
            };
            self.limit(&mut response.body);
            Ok(response)
        })
    }

    /// Ends a session that the list does not contain when the peer is revoked.
    #[cfg(feature = "iroh")]
    pub(crate) fn guard(self, session: super::Session) {
        if let Err(refusal) = self.check() {
            return session.end(refusal);
        }
        crate::platform::spawn(async move {
            tokio::select! {
                refusal = self.revocations.revoked(&self.peer) => session.end(refusal),
                _ = session.closed() => {}
            }
        });
    }

    fn limit(&self, body: &mut Body) {
        if body.is_stream() {
            let Self { revocations, peer } = self.clone();
            let mut revoked = Box::pin(async move { revocations.revoked(&peer).await });
            let mut inner = mem::replace(body, Body::empty());
            *body = Body::from_fn(move |cx, amount| match revoked.as_mut().poll(cx) {
                Poll::Ready(refusal) => Poll::Ready(Err(refusal)),
                Poll::Pending => inner.poll_part(cx, amount),
            });
        }
    }
}

impl Lifeline for Revocable {
    fn check(&self) -> Result<()> {
        self.revocations
            .of(&self.peer)
            .map_or(Ok(()), |refusal| Err(refusal.with_not_accepted()))
    }
}
