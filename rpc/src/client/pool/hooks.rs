//! [`Hooks`]: the calls that a pool makes on a connection itself, which are its login and its health checks.

use std::{
    fmt, mem,
    sync::{Arc, Mutex, Weak},
    task::Waker,
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use crate::{
    call::{
        Body, BoxFuture, Channel, Dispatch, Hook, Origin, Refused, Request, Response, Terminal,
        connection::{ChannelState, Destination},
    },
    message::{Codec, Result, ServiceDescriptor, Status},
    platform::{lock, timeout},
};

/// The settings of a channel that apply to each of its connections.
pub(crate) struct Hooks {
    /// Runs on each new connection before calls get it.
    pub(crate) login: Option<Hook<Channel>>,
    /// Puts the limits and the layers of the channel around a connection.
    pub(crate) layers: Box<dyn Fn(Channel) -> Channel + Send + Sync>,
    /// Runs after the channel has closed its connections.
    pub(crate) on_close: Option<Hook<()>>,
}

impl Hooks {
    /// Returns the channel through which hooks call on a connection.
    pub(super) fn channel(&self, connection: impl Dispatch) -> Channel {
        // A server in memory must not see the mark.
        Channel::new(Marked(
            (self.layers)(Channel::new(Marked(connection, Origin::Program))),
            Origin::Hook,
        ))
    }

    /// Runs the hook of `on_connect`, and waits for its one-way calls.
    pub(super) async fn log_in(
        &self,
        connection: impl Dispatch,
        peer: &(impl fmt::Debug + Sync),
        limit: Duration,
    ) -> Result<Login> {
        let shared = Arc::new(Shared {
            connection: Some(Channel::new(connection)).into(),
            ..Shared::default()
        });
        let (login, channel) = (Login(Arc::downgrade(&shared)), self.channel(Lent(shared)));
        let done = timeout(limit, async {
            if let Some(hook) = &self.login {
                hook.run(channel.clone()).await?;
            }
            channel.flush().await
        });
        let why = match done.await {
            Ok(Ok(())) => return Ok(login),
            Ok(Err(why)) if Refused::is_source_of(&why) => return Err(why),
            Ok(Err(why)) => why,
            Err(_) => Status::unavailable(format!(
                "it took more than {limit:?} (`PoolConfig::connect_timeout`); it must call through the \
                 channel that it receives, and must not wait for a handler that calls the server, or in a layer (`Request::is_hook`)"
            )),
        };
        let message = format!(
            "the login (`on_connect`) at {peer:?} has failed: {}",
            why.message()
        );
        Err(Status::new(why.code(), message).with_source(why))
    }
}

/// Owns the calls of a login. Dropping it ends them, and takes the connection from the channel of the hook.
///
/// A hook may subscribe, or keep its channel. Either would keep the connection open after the pool has given it up, and each new
/// connection would add a subscription. If the hook has kept nothing, this value does not keep an idle connection open either.
pub(super) struct Login(Weak<Shared>);

impl Drop for Login {
    fn drop(&mut self) {
        let Some(shared) = self.0.upgrade() else {
            return;
        };
        shared.ended.cancel();
        let (connection, streams) = (
            lock(&shared.connection).take(),
            mem::take(&mut *lock(&shared.streams)),
        );
        // The bodies are dropped here, because their owners may never read them again.
        for stream in streams.iter().filter_map(Weak::upgrade) {
            let taken = lock(&stream).take();
            taken.into_iter().for_each(|(_, reader)| reader.wake());
        }
        drop(connection);
    }
}

/// Sets the origin of calls.
struct Marked<D>(D, Origin);

impl<D: Dispatch> Dispatch for Marked<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        request.attempt.origin = self.1;
        self.0.dispatch(request)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.0)
    }
}

/// A connection, for as long as its [`Login`] exists.
#[derive(Clone)]
struct Lent(Arc<Shared>);

#[derive(Default)]
struct Shared {
    connection: Mutex<Option<Channel>>,
    streams: Mutex<Vec<Weak<Stream>>>,
    ended: CancellationToken,
}

type Stream = Mutex<Option<(Body, Waker)>>;

impl Lent {
    fn connection(&self) -> Result<Channel> {
        lock(&self.0.connection)
            .clone()
            .ok_or_else(|| ended().with_not_accepted())
    }
}

impl Dispatch for Lent {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let call = self
            .0
            .ended
            .run_until_cancelled(self.connection()?.owned(request));
        let mut response = call.await.ok_or_else(ended)??;
        if response.body.is_stream() {
            let (stream, mut streams) = (
                Arc::new(Mutex::new(Some((response.body, Waker::noop().clone())))),
                lock(&self.0.streams),
            );
            // The end cancels before it takes this lock, so it is seen here or finds the stream.
            if self.0.ended.is_cancelled() {
                return Err(ended());
            }
            streams.retain(|it| it.strong_count() > 0);
            streams.push(Arc::downgrade(&stream));
            let owner = self.clone();
            response.body = Body::from_fn(move |cx, amount| {
                let (_owner, mut stream) = (&owner, lock(&stream));
                let (body, reader) = stream.as_mut().ok_or_else(ended)?;
                reader.clone_from(cx.waker());
                body.poll_part(cx, amount)
            });
        }
        Ok(response)
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Lent {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.connection()
            .map_or(Codec::Protobuf, |it| it.codec(service))
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            match self.connection() {
                Ok(it) => it.close_channel().await,
                Err(_) => Ok(()),
            }
        })
    }

    fn channel_state(&self) -> ChannelState {
        self.connection()
            .map_or(ChannelState::Closed, |it| it.state())
    }

    fn destination(&self) -> Option<Destination> {
        self.connection().ok()?.destination()
    }
}

/// The code also ends `Streaming::resume`, because this channel never connects again.
fn ended() -> Status {
    Status::failed_precondition(
        "the calls of `on_connect` have ended with their connection; the hook runs again on the next one",
    )
}
