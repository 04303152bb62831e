//! [`Rule`]: asks the authorizers of a router whether a connection belongs to the peers of the server.
//!
//! An authorizer decides about calls, not about connections. A connection belongs to the server if the authorizers permit it
//! `JOIN_PATH`, or a method that they refuse to a stranger. A method that is open to everyone, such as a login, proves nothing.
//! If `JOIN_PATH` is open to everyone, the rule may just not know that path, so the connection must also be permitted a method.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

use crate::call::Purpose;
use crate::{
    call::{Arrival, Body, Channel, Dispatch, Method, Peer, Request, catch},
    message::{Codec, MethodDescriptor, Priority, Result},
    platform::random_u64,
};

/// The path with which a server asks its [`Authorize`](crate::middleware::Authorize) layers whether a connection belongs to its peers.
///
/// Only such a connection is [listed](super::ConnectedPeers), receives `call_all`, and is told the names of the services. If the rule
/// refuses this path, the server asks about its methods, and accepts a connection that may call one that a stranger may not.
/// If the rule permits this path to strangers too, a connection must also be permitted one of the methods.
/// [`Caller::is_question`](crate::middleware::Caller::is_question) tells these questions from calls.
pub(crate) const JOIN_PATH: &str = "/blixard.peers.v1.Peers/Join";

/// The rules of a router, without its other layers, and the methods of its own services.
#[derive(Clone)]
pub(crate) struct Rule {
    pub(crate) authorizers: Channel,
    pub(crate) methods: Arc<[&'static MethodDescriptor]>,
}

/// The question whose answer has shown that a connection belongs to the server.
#[derive(Clone)]
pub(super) struct Proof {
    authorizers: Channel,
    method: Method,
}

impl Rule {
    /// Looks for the proof that the connection with these facts belongs to the server. `empty` gives a peer a session without values.
    pub(super) async fn examine(
        &self,
        connection: &Arc<Arrival>,
        empty: impl Fn(Peer) -> Arc<Arrival>,
    ) -> Option<Proof> {
        let proof = |method| Proof {
            authorizers: self.authorizers.clone(),
            method,
        };
        // The stranger is of the same kind, because a rule may open a method to all callers with a key.
        let stranger = empty(match &connection.peer {
            Some(Peer::Key(_)) => unknown_key(),
            _ => Peer::Unknown,
        });
        let join = proof(Method::Path(JOIN_PATH.into()));
        let may_join = join.check(connection).await.is_ok();
        if may_join && (self.methods.is_empty() || join.check(&stranger).await.is_err()) {
            return Some(join);
        }
        for method in &*self.methods {
            let proof = proof(Method::Known(method));
            if proof.check(connection).await.is_ok()
                && (may_join || proof.check(&stranger).await.is_err())
            {
                return Some(proof);
            }
        }
        None
    }

    /// Returns whether the rule at once permits everything to a new caller. A rule that has to wait counts as one that refuses.
    ///
    /// A rule that refuses only unknown paths protects nothing. It is therefore asked about its methods and the `other_paths` that the
    /// server answers, and about `JOIN_PATH` only if there are none.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn permits_everything(
        &self,
        stranger: &Arc<Arrival>,
        other_paths: impl Iterator<Item = Arc<str>>,
    ) -> bool {
        use futures_util::FutureExt as _;

        let own = self.methods.iter().map(|method| Method::Known(method));
        let mut served = Vec::from_iter(own.chain(other_paths.map(Method::Path)));
        if served.is_empty() {
            served.push(Method::Path(JOIN_PATH.into()));
        }
        served.into_iter().all(|method| {
            let authorizers = self.authorizers.clone();
            let question = Proof {
                authorizers,
                method,
            };
            // The budget of the task must not make a rule wait.
            let answer = tokio::task::coop::unconstrained(question.check(stranger));
            matches!(answer.now_or_never(), Some(Ok(())))
        })
    }
}

/// Returns a key that no rule can know.
pub(crate) fn unknown_key() -> Peer {
    Peer::Key([0; 32].map(|_| random_u64() as u8))
}

impl Proof {
    /// Asks the question about the connection with these facts. A panic of an authorizer counts as a refusal.
    pub(super) async fn check(&self, connection: &Arc<Arrival>) -> Result<()> {
        let mut request = Request::of(
            self.method.clone(),
            Codec::Protobuf,
            Priority::Normal,
            Body::empty(),
        );
        request.peer = connection.peer.clone().unwrap_or(Peer::Unknown);
        request.arrive(Arc::clone(connection));
        request.state.rare_mut().purpose = Purpose::Question;
        let mut answer = pin!(async { self.authorizers.dispatch(request).await.map(drop) });
        poll_fn(|cx| {
            catch(self.method.path(), "authorizer", || {
                answer.as_mut().poll(cx)
            })
            .unwrap_or_else(|panicked| Poll::Ready(Err(panicked)))
        })
        .await
    }
}
