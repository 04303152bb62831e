//! [`Access`]: the layer that allows calls or denies them with `PERMISSION_DENIED`.

use std::{
    fmt,
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use blixard_rpc::{
    Dispatch, Layer, Peer, Result,
    call::{Amount, Body, BodyStream, Part, Request, Response, Standing},
};

use super::{
    caller::{Caller, Revocation},
    peers::Peers,
    policy::Policy,
    redact::Redaction,
    rules::Rules,
};
use crate::permit::Check as _;

/// Layer that checks each call against a [`Policy`] and the roles in [`Peers`], before the body of the call is read.
///
/// A denied call is answered with `PERMISSION_DENIED` and logged. The response to an unknown peer does not reveal
/// which methods exist or which role they require.
///
/// Some fields of machines may contain passwords or the output of a guest, such as the text that a health check types
/// into a console. Only operators see them. Other callers get [`HIDDEN`](super::HIDDEN) instead.
///
/// Clones share the same state. Adding clones to several routers applies the same rules to all of them.
#[derive(Clone)]
pub struct Access(Arc<Rules>);

impl Access {
    /// Creates a layer with these peers and this policy.
    #[must_use]
    pub fn new(peers: Peers, policy: Policy) -> Self {
        Self(Arc::new(Rules::new(peers, policy)))
    }

    /// Replaces the peers. Calls of peers that lost the required role end with `PERMISSION_DENIED`, and their handlers
    /// are dropped. See [`Permit`](super::Permit) for work that continues after its call.
    pub fn replace(&self, peers: Peers) {
        self.0.peers.store(Arc::new(peers));
        self.0.changes.notify();
    }

    /// Checks whether a peer has the role that the method at `path` requires. Use it for operations that are not
    /// calls but need the same role. Denials are logged.
    ///
    /// # Errors
    ///
    /// Returns `PERMISSION_DENIED` with the missing role.
    pub fn check(&self, peer: &Peer, path: &str) -> Result<()> {
        self.0.check(peer, path)
    }
}

impl Layer for Access {
    type Dispatch<D: Dispatch> = Guarded<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Guarded<D> {
        Guarded {
            inner,
            access: self.clone(),
        }
    }

    fn is_rule(&self) -> bool {
        true
    }

    fn standing(&self, peer: &Peer) -> Option<Standing> {
        Some(self.0.standing(peer))
    }

    fn permits(&self, peer: &Peer, path: &str) -> bool {
        self.0.permits(peer, path)
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("policy", &self.0.policy)
            .field("peers", &self.0.peers.load())
            .finish_non_exhaustive()
    }
}

/// Dispatch that requires a role for each call. See [`Access`].
#[derive(Clone, Debug)]
pub struct Guarded<D> {
    inner: D,
    access: Access,
}

impl<D: Dispatch> Dispatch for Guarded<D> {
    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn stores the request twice"
    )]
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        async move {
            let rules = &self.access.0;
            // Subscribe before the check, so that no change of the peers is missed in between.
            let mut revocation = Revocation::new(Caller::new(rules, &request));
            let caller = &revocation.caller;
            if let Some(roles) = rules.admit(&request.peer, request.method.path())? {
                request.set_extension(roles);
            }
            request.set_extension(caller.permit());
            let redaction = Redaction::of(&request, caller);
            let mut call = pin!(self.inner.dispatch(request));
            // The permission is checked before every step of the handler. After `Access::replace` has returned, the handler
            // can therefore not begin a change that the caller may not make any more.
            // Waiting for changes needs an allocation. A handler that answers in its first step needs only this check.
            revocation.check()?;
            let mut is_first = true;
            let mut response = poll_fn(|cx| {
                let is_first = mem::take(&mut is_first);
                if is_first && let Poll::Ready(result) = call.as_mut().poll(cx) {
                    return Poll::Ready(result);
                }
                match revocation.poll(cx) {
                    Poll::Ready(status) => Poll::Ready(Err(status)),
                    Poll::Pending if is_first => Poll::Pending,
                    Poll::Pending => call.as_mut().poll(cx),
                }
            })
            .await?;
            if let (Some(redaction), Some(message)) = (&redaction, response.body.as_one()) {
                let message = redaction.apply(message.clone())?;
                let trailers = response.body.take_trailers();
                response.body = Body::one(message).with_trailers(trailers);
            } else if response.body.is_stream() {
                response.body = Body::stream(Revocable {
                    body: response.body,
                    revocation,
                    redaction,
                });
            }
            Ok(response)
        }
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// Response stream that ends when its reader loses the permission for the call.
struct Revocable {
    body: Body,
    revocation: Revocation,
    redaction: Option<Redaction>,
}

impl BodyStream for Revocable {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let Self {
            body,
            revocation,
            redaction,
        } = &mut *self;
        if let Poll::Ready(status) = revocation.poll(cx) {
            return Poll::Ready(Err(status));
        }
        let Some(redaction) = redaction else {
            return body.poll_part(cx, amount);
        };
        let next = std::task::ready!(body.poll_next(cx));
        let next = next.map(|message| redaction.apply(message?));
        Poll::Ready(Part::or_end(next, || body.take_trailers()))
    }
}
