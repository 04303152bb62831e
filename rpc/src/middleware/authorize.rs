//! [`Authorize`]: decides which callers may call which methods. The transport has already authenticated the caller.

use std::{fmt, sync::Arc};

use crate::call::Purpose;
use crate::{
    call::{CallState, Dispatch, Layer, Method, Peer, Request, Response},
    message::{Metadata, MethodDescriptor, Result, Status},
    server::peers::Session,
};

/// Decides for each call whether it is permitted, before any request message is read. The decision also applies to methods that do not
/// exist, so that unauthorized callers cannot find out which methods exist. Only the health probe of a group learns without this
/// check that the server has no health service.
///
/// A server with this layer does not ask its clients for its ticket. It also asks the authorizer
/// which connections it lists and calls. If the authorizer permits all methods to a stranger, a server that other hosts can reach starts
/// only with [`Router::allow_everyone`](crate::Router::allow_everyone).
///
/// ```
/// use blixard_rpc::{Result, Router, Status, middleware::{Authorize, Caller}};
///
/// # let admin = [0; 32];
/// let only_admin = Authorize::new(move |caller: &Caller<'_>| match caller.peer().key() {
///     Some(key) if *key == admin => Ok(()),
///     _ => Err(Status::permission_denied(format!("{} is not for {}", caller.path(), caller.peer()))),
/// });
/// let router = Router::new().layer(only_admin);
///
/// # use blixard_rpc::{Channel, Code, Memory, block_on, reflection::ReflectionClient};
/// let mut stranger = ReflectionClient::new(Channel::new(Memory::new(router)));
/// assert_eq!(block_on(stranger.services()).unwrap_err().code(), Code::PermissionDenied);
/// ```
pub struct Authorize<A>(Arc<A>);

impl<A: Authorizer> Authorize<A> {
    /// Creates a layer that consults `authorizer` before each call.
    pub fn new(authorizer: A) -> Self {
        Self(Arc::new(authorizer))
    }
}

/// Decides whether a call is permitted. Closures that take a [`Caller`] implement this trait. Implement it directly if the decision has to
/// wait for something.
pub trait Authorizer: Send + Sync + 'static {
    /// Decides whether the call of `caller` is permitted.
    ///
    /// # Errors
    /// Returns the status that the caller receives: `PERMISSION_DENIED` for a caller without permission, or `UNAUTHENTICATED` for an
    /// unknown caller.
    fn authorize(&self, caller: &Caller<'_>) -> impl Future<Output = Result<()>> + Send;

    /// Checks, when a server starts, that the methods exist that this value has read from a file.
    #[doc(hidden)]
    fn check_paths(&self, _exists: &dyn Fn(&str) -> bool) -> Result<()> {
        Ok(())
    }
}

impl<F> Authorizer for F
where
    F: Fn(&Caller<'_>) -> Result<()> + Send + Sync + 'static,
{
    fn authorize(&self, caller: &Caller<'_>) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(self(caller))
    }
}

/// An [`Authorizer`] that permits all calls of certain peers, and no others.
#[derive(Clone, Debug)]
pub struct Allow(Vec<Peer>);

impl Allow {
    /// Permits these peers. A key includes the certificates for that key. [`Peer::user`] and [`Peer::process`] name
    /// callers on a local socket.
    pub fn peers(peers: impl IntoIterator<Item: Into<Peer>>) -> Self {
        Self(peers.into_iter().map(Into::into).collect())
    }
}

impl Authorizer for Allow {
    async fn authorize(&self, caller: &Caller<'_>) -> Result<()> {
        let peer = caller.peer();
        if self.0.iter().any(|it| it.includes(peer)) {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "{peer} is not among the peers that may call this method"
        )))
    }
}

/// A caller and the method that it wants to call.
#[derive(Debug)]
pub struct Caller<'a> {
    peer: &'a Peer,
    method: &'a Method,
    metadata: &'a Metadata,
    state: &'a CallState,
}

impl Caller<'_> {
    /// Returns the identity of the caller, as authenticated by the transport.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        self.peer
    }

    /// Returns the method, or `None` if the method does not exist on this server.
    #[must_use]
    pub const fn method(&self) -> Option<&'static MethodDescriptor> {
        self.method.descriptor()
    }

    /// Returns the requested path, such as `/demo.v1.Greeter/Greet`.
    #[must_use]
    pub fn path(&self) -> &str {
        self.method.path()
    }

    /// Returns the metadata of the request, which may contain a token, for example.
    #[must_use]
    pub const fn metadata(&self) -> &Metadata {
        self.metadata
    }

    /// Returns `true` if no client makes this call, and the server only asks whether a connection belongs to its
    /// peers. Answer as for a call, but do not log or count it.
    #[must_use]
    pub fn is_question(&self) -> bool {
        self.state.purpose() == Purpose::Question
    }

    /// Returns the connection of the caller, with the values that its admission or its login has set.
    ///
    /// # Errors
    /// Returns the error of [`Context::session`](crate::Context::session), and `UNAVAILABLE` if the
    /// connection has ended.
    pub fn session(&self) -> Result<&Session> {
        let session = Session::of_call(self.state)?;
        session.check_alive().map(|()| session)
    }
}

impl<A: Authorizer> Layer for Authorize<A> {
    type Dispatch<D: Dispatch> = Authorized<D, A>;

    fn layer<D: Dispatch>(&self, inner: D) -> Authorized<D, A> {
        Authorized {
            inner,
            authorizer: Arc::clone(&self.0),
        }
    }

    fn is_rule(&self) -> bool {
        true
    }

    fn check_paths(&self, exists: &dyn Fn(&str) -> bool) -> Result<()> {
        self.0.check_paths(exists)
    }
}

impl<A> Clone for Authorize<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A> fmt::Debug for Authorize<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorize").finish_non_exhaustive()
    }
}

/// A dispatch that accepts only permitted calls. See [`Authorize`].
pub struct Authorized<D, A> {
    inner: D,
    authorizer: Arc<A>,
}

impl<D: Dispatch, A: Authorizer> Dispatch for Authorized<D, A> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let Request {
            peer,
            method,
            metadata,
            state,
            ..
        } = &request;
        self.authorizer
            .authorize(&Caller {
                peer,
                method,
                metadata,
                state,
            })
            .await?;
        self.inner.dispatch(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

impl<D: Clone, A> Clone for Authorized<D, A> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
            authorizer: Arc::clone(&self.authorizer),
        }
    }
}

impl<D: fmt::Debug, A> fmt::Debug for Authorized<D, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorized")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}
