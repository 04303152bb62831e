//! Calls to connected peers by their identity, on whichever connection they have at the time.

use std::{future::ready, sync::Arc, time::Duration};

use super::{answers::Answers, registry::ConnectedPeers, session::Session};
use crate::{
    call::{
        BoxFuture, Channel, Dispatch, Peer, Request, Response, Terminal, Wait,
        connection::{ChannelState, Destination},
        retry::{Policy, Replayable, send},
    },
    message::{Code, Codec, Result, ServiceDescriptor, SizeLimits, Status},
    platform::timeout_at,
};

impl ConnectedPeers {
    /// Returns a channel to the services that a peer offers. Each call uses the newest connection
    /// of the peer, so the channel stays valid when the peer reconnects.
    ///
    /// While the peer is not connected, calls fail with `UNAVAILABLE`, unless they
    /// [wait](crate::CallOptions::wait_for_server).
    pub fn channel(&self, peer: impl Into<Peer>) -> Channel {
        let peer = peer.into();
        let mut channel = Channel::new(ByKey {
            peers: self.clone(),
            destination: self.destination(&peer),
            peer,
        });
        channel.sizes = None;
        channel
    }

    /// Calls each connected peer that offers services once. See [`Answers`].
    pub fn call_all<'a, T: Send + 'a, E: Send + 'a, F>(
        &self,
        call: impl FnOnce(Channel) -> F + Clone + Send + 'a,
    ) -> Answers<'a, Peer, T, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'a,
    {
        let peers = self.callable().into_iter();
        Answers::new(peers.map(|peer| (peer.clone(), self.channel(peer))), call)
    }
}

struct ByKey {
    peers: ConnectedPeers,
    peer: Peer,
    destination: Destination,
}

impl ByKey {
    fn session(&self) -> Result<Session> {
        self.peers.newest(&self.peer).ok_or_else(|| {
            Status::unavailable(format!("the peer {} is not connected", self.peer))
                .with_not_accepted()
        })
    }

    fn current(&self) -> Result<Channel> {
        self.session()?.offered()
    }

    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response>> {
        match self
            .session()
            .and_then(|session| Ok((session.offered()?, session)))
        {
            Ok((channel, session)) => session.call(&channel, request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }
}

impl Dispatch for ByKey {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, mut request: Request) -> BoxFuture<'_, Result<Response>> {
        if request.attempt.wait.take_over() {
            return Box::pin(async move { send(self, &Arc::default(), request).await });
        }
        self.call(request)
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for ByKey {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        let channel = self.current();
        channel.map_or(Codec::Protobuf, |it| it.codec(service))
    }

    fn destination(&self) -> Option<Destination> {
        Some(self.destination.clone())
    }

    fn size_limits(&self) -> SizeLimits {
        self.peers.limits()
    }

    fn channel_state(&self) -> ChannelState {
        let channel = self.current();
        channel.map_or_else(|it| it.to_state(), |it| it.state())
    }
}

/// The attempts of a call that waits for its peer.
impl Policy for &ByKey {
    async fn attempt(&mut self, kept: &mut Replayable<'_>) -> Result<Response> {
        let is_absent = || {
            self.current()
                .is_err_and(|it| it.code() == Code::Unavailable)
        };
        let arrived = self.destination.until(|| (!is_absent()).then_some(()));
        match kept.request.deadline {
            Some(deadline) => _ = timeout_at(deadline, arrived).await,
            None => arrived.await,
        }
        let mut request = kept.copy();
        let check = request.attempt.executions.watch();
        self.call(request).await.map_err(check)
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        (status.code() == Code::Unavailable && !status.was_accepted()).then_some(Wait::PAUSE)
    }
}
