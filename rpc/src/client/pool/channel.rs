//! [`Pool`] and [`PooledChannel`]: calls over shared connections to peers.

use std::{
    collections::HashMap,
    fmt,
    future::ready,
    sync::{Arc, Mutex, Weak, atomic::Ordering},
    time::Duration,
};

use foldhash::fast::FixedState;
use futures_util::{FutureExt as _, future::join_all};

use super::{
    config::PoolConfig,
    entry::Entry,
    hooks::Hooks,
    resend::Attempts,
    target::{HasWaiter, Target},
};

use crate::{
    call::{
        BoxFuture, Connect, Dispatch, GRACE, Method, Request, Response, Terminal, Wait,
        connection::{ChannelState, Destination},
        oneway::Deliveries,
        retry::send,
    },
    message::{Codec, Result, ServiceDescriptor, Status},
    platform::{is_simulated, lock, random_u64},
};

/// A pool of connections to peers, for all services and clients. Prefer [`connect`](crate::connect), which creates a pool.
///
/// # Connections
/// The pool opens the first connection to a peer when the first call is made. Calls wait, within their deadline, for an attempt that is
/// under way. After a failed attempt, calls fail immediately with `UNAVAILABLE` and the reason, until [`PoolConfig::backoff`] permits the
/// next attempt.
///
/// A peer has one connection. A peer that is a name with several addresses has one connection to each address, up to
/// 256. Each call uses the less busy of two connections that are chosen at random. The name is looked
/// up again every 30 seconds and after a connection has ended.
///
/// When streaming calls take seven eighths of the calls that the server allows on a connection, the pool opens a further one: up to 256 for an
/// address, or as many as 16,384 calls need. Each has a [`Session`](crate::peers::Session) of its own. A channel that offers services
/// keeps to one connection.
///
/// A server may close a connection at any time, for example to limit its age. The pool then opens a new connection, and calls in flight
/// complete on the old one.
///
/// The pool also gives up a connection over iroh whose server is silent for 3.5 seconds. New calls use another address of the peer. If
/// there is none, they wait for a new connection until 40 seconds after the silence has begun, so that they survive an outage.
///
/// # Calls that are sent again
/// A call is sent again within its deadline if it certainly reached no handler, because the connection ended first or the server refused
/// the call.
///
/// A call of an idempotent method (`#[rpc(idempotent)]`) that ends with `UNAVAILABLE` before it has a response is retried up to three
/// times. The first delay is 50 to 100 ms and doubles with each retry, unless the server sets the delay with `grpc-retry-pushback-ms`.
/// While more than about one call in ten to a peer fails, most failed calls are not retried. [`without_retries`](Self::without_retries)
/// disables retries.
///
/// Streams of requests are sent again from their beginning, if they fit into a buffer of 256 KiB.
///
/// If no connection can be opened, all calls fail immediately, including idempotent ones, unless they
/// [wait for the server](crate::CallOptions::wait_for_server).
///
/// ```
/// # use blixard_rpc::{Channel, Connect, Pool};
/// # fn example<C: Connect>(connector: C, peer: C::Peer) {
/// let pool = Pool::new(connector);
/// let channel = Channel::new(pool.channel(peer)); // for any number of clients; nothing is dialled yet
/// # drop(channel);
/// # }
/// ```
pub struct Pool<C: Connect> {
    inner: Arc<Inner<C>>,
    retries: bool,
}

struct Inner<C: Connect> {
    connect: Arc<C>,
    config: PoolConfig,
    /// Time for which calls wait for a server that has closed a working connection.
    restart_time: Duration,
    targets: Mutex<HashMap<C::Peer, Arc<Target<C>>, FixedState>>,
}

impl<C: Connect> Pool<C> {
    /// Creates a pool with the default limits. `connect` opens the connections.
    pub fn new(connect: C) -> Self {
        Self::with_config(connect, PoolConfig::default())
    }

    /// Creates a pool with the given limits and timeouts.
    pub fn with_config(connect: C, config: PoolConfig) -> Self {
        Self::build(connect, config, Duration::ZERO)
    }

    /// Creates a pool whose calls wait for a server that restarts, because they have no other server.
    pub(crate) fn waiting_for_restarts(connect: C, config: PoolConfig) -> Self {
        Self::build(connect, config, RESTART_TIME)
    }

    fn build(connect: C, config: PoolConfig, restart_time: Duration) -> Self {
        // The order of the map decides the order in which connections are closed, which a simulation must repeat.
        let seed = if is_simulated() { 0 } else { random_u64() };
        Self {
            inner: Arc::new(Inner {
                connect: Arc::new(connect),
                config,
                restart_time,
                targets: Mutex::new(HashMap::with_hasher(FixedState::with_seed(seed))),
            }),
            retries: true,
        }
    }

    /// Disables retries for the channels that are created from this handle. Calls that certainly reached no handler are still sent again.
    #[must_use]
    pub fn without_retries(mut self) -> Self {
        self.retries = false;
        self
    }

    /// Returns the channel to `peer`. The channel connects when it is first called.
    #[must_use]
    pub fn channel(&self, peer: C::Peer) -> PooledChannel<C> {
        let mut targets = lock(&self.inner.targets);
        if !targets.contains_key(&peer) {
            let mut room = 0..self.inner.config.max_connections;
            let mut unflushed =
                |it: &Target<C>| it.destination.has_unreported_failure() && room.next().is_some();
            // Targets without channels and live connections are removed before a new one is added.
            targets.retain(|_, target| {
                Arc::strong_count(target) > 1
                    || unflushed(target)
                    || target.entries().iter().any(|entry| entry.is_live())
            });
        }
        let target = targets.entry(peer).or_insert_with_key(|peer| {
            let Inner {
                connect, config, ..
            } = &*self.inner;
            // The weak reference fails if the pool was dropped. The limit then no longer applies.
            let pool = Arc::downgrade(&self.inner);
            let admit = move |has_waiter| {
                Weak::upgrade(&pool).map_or(Ok(()), |pool| pool.admit(has_waiter))
            };
            Arc::new(Target::new(
                peer.clone(),
                Arc::clone(connect),
                *config,
                self.inner.restart_time,
                Box::new(admit),
            ))
        });
        for entry in target.entries() {
            entry.renew();
        }
        let deliveries = Arc::<Deliveries>::default();
        deliveries.bind(|| Some(target.destination.clone()));
        PooledChannel {
            is_member: false,
            target: Arc::clone(target),
            deliveries,
            retries: self.retries,
        }
    }

    /// Returns the number of connections that are open or being opened.
    #[must_use]
    pub fn connections(&self) -> usize {
        let entries = self.inner.entries();
        entries.iter().filter(|entry| entry.is_live()).count()
    }

    /// Removes the connections to `peer` from the pool. Calls in flight complete, and the next call opens a new connection.
    pub fn disconnect(&self, peer: &C::Peer) {
        let target = lock(&self.inner.targets).get(peer).cloned();
        if let Some(target) = target {
            target.evict();
        }
    }
}

impl<C: Connect> Inner<C> {
    /// Admits one more connection, which is already included in the count. If the limit is exceeded and a call waits for the new
    /// connection, the connection that has been idle for the longest time is closed.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if no connection can be closed.
    fn admit(&self, has_waiter: HasWaiter) -> Result<()> {
        let max = self.config.max_connections;
        let entries = self.entries();
        if entries.iter().filter(|entry| entry.is_live()).count() <= max {
            return Ok(());
        }
        let least_recently_used = entries
            .iter()
            .filter(|_| has_waiter)
            .filter_map(|entry| Some((entry.idle_since()?, entry)))
            .min_by_key(|(since, _)| *since)
            .map(|(_, entry)| entry);
        let Some(least_recently_used) = least_recently_used else {
            return Err(Status::resource_exhausted(format!(
                "the pool has {max} connections, all in use; end calls or raise `PoolConfig::max_connections`"
            ))
            .with_not_accepted());
        };
        least_recently_used.evict();
        Ok(())
    }

    /// Returns the entries of all targets.
    fn entries(&self) -> Vec<Arc<Entry<C>>> {
        let targets = lock(&self.targets);
        targets
            .values()
            .flat_map(|target| target.all_entries())
            .collect()
    }
}

impl<C: Connect> Clone for Pool<C> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            retries: self.retries,
        }
    }
}

impl<C: Connect> fmt::Debug for Pool<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("config", &self.inner.config)
            .finish_non_exhaustive()
    }
}

/// A channel to one peer, over the connections of a [`Pool`].
pub struct PooledChannel<C: Connect> {
    target: Arc<Target<C>>,
    deliveries: Arc<Deliveries>,
    /// Whether the connection belongs to a group, which stays open when this channel is closed.
    is_member: bool,
    retries: bool,
}

impl<C: Connect> PooledChannel<C> {
    /// Returns the peer.
    #[must_use]
    pub fn peer(&self) -> &C::Peer {
        &self.target.peer
    }

    /// Opens a connection now, unless one is open. Otherwise the first call does this.
    ///
    /// # Errors
    /// Returns the reason why the peer cannot be reached.
    pub async fn ready(&self) -> Result<()> {
        if self.target.ready().is_some() {
            return Ok(());
        }
        // Only errors about a deadline name the method.
        let method = Method::Path("".into());
        self.target
            .connected(&method, None, (Wait::No, &self.deliveries))
            .await
            .map(drop)
    }

    /// Waits for the one-way calls of this channel, like [`Channel::flush`](crate::Channel::flush).
    ///
    /// # Errors
    /// Fails if one-way calls have failed since the last flush.
    pub async fn flush(&self) -> Result<()> {
        self.deliveries.flush().await
    }

    /// Closes this channel, like [`Channel::close`](crate::Channel::close). Other channels of the pool
    /// complete their calls, and connect again.
    ///
    /// # Errors
    /// Returns the errors of [`flush`](Self::flush). The channel is closed in any case.
    pub async fn close(&self) -> Result<()> {
        let closed = self.close_channel().await;
        self.deliveries.flush_last().await.and(closed)
    }

    /// Returns whether the peer currently has an open connection.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        let entries = self.target.entries();
        entries.iter().any(|entry| entry.connection().is_some())
    }
}

impl<C: Connect> PooledChannel<C> {
    /// Begins to connect to all addresses, without waiting.
    pub(crate) fn dial(&self) {
        if !self.deliveries.is_closed() {
            self.target.is_closed.store(false, Ordering::Relaxed);
            self.target.dial_missing(&self.target.entries());
        }
    }

    /// Sets the hooks for the connections of a channel that has none yet.
    pub(crate) fn with_hooks(self, hooks: Hooks) -> Self {
        self.target.events.hooks.get_or_init(|| hooks);
        self
    }

    /// Sets the addresses of a peer that is a name.
    pub(crate) fn set_members(&self, members: Vec<C::Peer>) {
        self.target.set_members(members);
    }

    /// Returns a channel to each address.
    pub(crate) fn members(&self) -> impl Iterator<Item = Self> {
        self.target.entries().into_iter().map(|entry| Self {
            target: Arc::new(self.target.member(entry)),
            is_member: true,
            ..self.clone()
        })
    }
}

impl<C: Connect> PooledChannel<C> {
    #[inline(always)]
    fn send(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        let attempts = Attempts::new(&self.target, &self.deliveries, self.retries, &request);
        send(attempts, &self.target.kept_bytes, request)
    }
}

/// Time for which the calls of `connect` wait for the restart of a server. One slow client can make
/// the shutdown last its whole grace period.
pub(crate) const RESTART_TIME: Duration = GRACE.saturating_add(Duration::from_secs(3));

impl<C: Connect> Dispatch for PooledChannel<C> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        if let Err(status) = self.deliveries.admit(request.state.delivery()) {
            return ready(Err(status)).left_future();
        }
        self.send(request).right_future()
    }

    // Builds the large future in its box, without the copy into an `Either`.
    fn dispatch_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        if let Err(status) = self.deliveries.admit(request.state.delivery()) {
            return Box::pin(ready(Err(status)));
        }
        // `Box::pin` would allocate afterwards, and then copy the whole future, most of which is not yet initialized.
        let call = Box::write(Box::new_uninit(), self.send(request));
        Box::into_pin(call)
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<C: Connect> Terminal for PooledChannel<C> {
    fn destination(&self) -> Option<Destination> {
        Some(self.target.destination.clone())
    }

    fn channel_state(&self) -> ChannelState {
        if self.deliveries.is_closed() {
            return ChannelState::Closed;
        }
        self.target.state()
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            if self.is_member {
                return Ok(());
            }
            self.deliveries.close().await;
            self.target.is_closed.store(true, Ordering::SeqCst);
            let entries = self.target.all_entries();
            let closed = join_all(entries.iter().map(|entry| entry.close())).await;
            let closed: Result<()> = closed.into_iter().collect();
            let hooks = self.target.events.hooks.get();
            match hooks.and_then(|it| it.on_close.as_ref()) {
                Some(hook) => closed.and(hook.run(()).await),
                None => closed,
            }
        })
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.target.codec(service)
    }
}

impl<C: Connect> Clone for PooledChannel<C> {
    fn clone(&self) -> Self {
        Self {
            target: Arc::clone(&self.target),
            deliveries: Arc::clone(&self.deliveries),
            is_member: self.is_member,
            retries: self.retries,
        }
    }
}

impl<C: Connect> fmt::Debug for PooledChannel<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PooledChannel")
            .field("peer", self.peer())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

    use tokio::{
        sync::watch,
        time::{Instant, sleep},
    };

    use super::*;
    use crate::{
        CallOptions, Code,
        call::{Body, RerouteSignal},
        client::Client,
        fixture::*,
    };

    const SECOND: Duration = Duration::from_secs(1);

    /// A network in which the name of each peer is a script: one word for the outcome of each attempt to connect. The last word is
    /// repeated.
    #[derive(Default)]
    struct Net {
        dials: AtomicUsize,
        open: Arc<AtomicUsize>,
        cut: watch::Sender<usize>,
    }

    #[derive(Clone)]
    struct Connection {
        server: EchoServer<Script>,
        cut: watch::Receiver<usize>,
        _open: Arc<Open>,
    }

    struct Open(Arc<AtomicUsize>);

    impl Drop for Open {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Ordering::Relaxed);
        }
    }

    impl Dispatch for Connection {
        async fn dispatch(&self, request: Request) -> Result<Response> {
            self.server.dispatch(request).await
        }

        #[inline]
        fn terminal(&self) -> &dyn Terminal {
            self
        }
    }

    impl Terminal for Connection {
        fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
            self.server.codec(service)
        }
    }

    impl Connect for Arc<Net> {
        type Peer = &'static str;
        type Connection = Connection;

        async fn connect(&self, peer: &&'static str) -> Result<Connection> {
            let dial = self.dials.fetch_add(1, Ordering::Relaxed);
            sleep(SECOND).await;
            let steps: Vec<&str> = peer.split(' ').collect();
            match steps[dial.min(steps.len() - 1)] {
                "refuse" => Err(Status::unavailable("refused")),
                "deny" => Err(Status::permission_denied("not you")),
                "hang" => std::future::pending().await,
                "panic" => panic!("connector"),
                _ => {
                    self.open.fetch_add(1, Ordering::Relaxed);
                    let mut cut = self.cut.subscribe();
                    cut.mark_unchanged();
                    Ok(Connection {
                        server: EchoServer::new(Script::default()),
                        cut,
                        _open: Arc::new(Open(Arc::clone(&self.open))),
                    })
                }
            }
        }

        async fn closed(connection: &Connection) -> Status {
            let mut cut = connection.cut.clone();
            cut.changed().await.unwrap();
            Status::unavailable("cut")
        }
    }

    impl Net {
        fn dials(&self) -> usize {
            self.dials.load(Ordering::Relaxed)
        }

        fn open(&self) -> usize {
            self.open.load(Ordering::Relaxed)
        }
    }

    fn pool(config: PoolConfig) -> (Pool<Arc<Net>>, Arc<Net>) {
        let net = Arc::new(Net::default());
        (Pool::with_config(Arc::clone(&net), config), net)
    }

    async fn ask(channel: &PooledChannel<Arc<Net>>) -> Result<String> {
        Client::new(channel.clone()).ask(UNARY, "hello").await
    }

    #[tokio::test(start_paused = true)]
    async fn many_calls_share_one_connection() {
        let (pool, net) = pool(PoolConfig::default());
        let channel = pool.channel("ok");
        assert_eq!((net.dials(), channel.is_connected()), (0, false));
        assert_eq!(channel.codec(echo()), Codec::Protobuf);
        let began = Instant::now();
        let calls = (0..100).map(|_| ask(&channel));
        assert!(join_all(calls).await.iter().all(Result::is_ok));
        ask(&pool.channel("ok")).await.unwrap();
        assert_eq!((net.dials(), net.open(), pool.connections()), (1, 1, 1));
        assert!(began.elapsed() < 2 * SECOND);
        assert_eq!(channel.codec(echo()), Codec::Postcard);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_failure_calls_fail_immediately_with_the_reason() {
        let (pool, net) = pool(PoolConfig::default());
        let channel = pool.channel("refuse ok");
        for dials in [1, 1] {
            let status = ask(&channel).await.unwrap_err();
            assert_eq!(status.code(), Code::Unavailable);
            assert!(!status.was_accepted());
            for part in ["\"refuse ok\"", "refused"] {
                assert!(status.message().contains(part), "{status}");
            }
            assert_eq!(net.dials(), dials);
        }
        sleep(SECOND).await;
        ask(&channel).await.unwrap();
        assert_eq!(net.dials(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn permanent_errors_keep_their_code() {
        let (pool, _) = pool(PoolConfig::default());
        for (peer, code, says) in [
            ("deny", Code::PermissionDenied, "not you"),
            (
                "hang",
                Code::Unavailable,
                "did not answer within 20 seconds",
            ),
            ("panic", Code::Unavailable, "broke off"),
        ] {
            let status = ask(&pool.channel(peer)).await.unwrap_err();
            assert_eq!(status.code(), code);
            assert!(status.message().contains(says), "{status}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_the_connection_no_longer_than_its_deadline() {
        let (pool, net) = pool(PoolConfig::default());
        let client = Client::new(pool.channel("ok"));
        let hurried = client.with(CallOptions::new().deadline(SECOND / 2));
        let status = hurried.ask(UNARY, "hello").await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(status.message().contains("\"ok\""), "{status}");
        // The attempt continues for other callers.
        client.ask(UNARY, "hello").await.unwrap();
        assert_eq!(net.dials(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_withdrawn_call_does_not_wait_for_the_connection() {
        let (pool, _) = pool(PoolConfig::default());
        let signal = Arc::new(RerouteSignal::default());
        let mut request = Request::new(method(UNARY), Codec::Protobuf, Body::empty());
        request.attempt.reroute = signal.calls();
        let channel = pool.channel("hang");
        let (began, call) = (Instant::now(), channel.dispatch(request));
        let (answer, ()) = tokio::join!(call, async {
            sleep(SECOND).await;
            signal.set(true);
        });
        let status = answer.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(!status.was_accepted());
        assert_eq!(began.elapsed(), SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_connection_is_dialled_again() {
        let (pool, net) = pool(PoolConfig::default());
        let channel = pool.channel("ok");
        ask(&channel).await.unwrap();
        sleep(2 * SECOND).await;
        net.cut.send_replace(1);
        sleep(SECOND).await;
        assert_eq!((net.open(), channel.is_connected()), (0, false));
        ask(&channel).await.unwrap();
        assert_eq!((net.dials(), net.open()), (2, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed_and_one_in_use_is_not() {
        let (pool, net) = pool(PoolConfig::default());
        let channel = pool.channel("ok");
        let stream = Client::new(channel.clone()).count("1 hang").await.unwrap();
        sleep(1000 * SECOND).await;
        assert_eq!(net.open(), 1);
        drop(stream);
        sleep(700 * SECOND).await;
        assert_eq!((net.open(), pool.connections()), (0, 0));
        ask(&channel).await.unwrap();
        assert_eq!(net.dials(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_connections_is_bounded() {
        let (pool, net) = pool(PoolConfig {
            max_connections: 2,
            ..PoolConfig::default()
        });
        let channels = ["ok a", "ok b", "ok c"].map(|peer| pool.channel(peer));
        for channel in &channels {
            ask(channel).await.unwrap();
        }
        let connected = channels.each_ref().map(PooledChannel::is_connected);
        assert_eq!(connected, [false, true, true]);
        sleep(SECOND).await;
        assert_eq!((net.open(), pool.connections()), (2, 2));

        let [first, second, third] = channels;
        let client = Client::new(second);
        let _busy = client.count("1 hang").await.unwrap();
        let client = Client::new(third);
        let _busy_too = client.count("1 hang").await.unwrap();
        let status = ask(&first).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(status.message().contains("max_connections"), "{status}");
    }

    #[tokio::test(start_paused = true)]
    async fn dropping_a_pool_releases_everything() {
        let (pool, net) = pool(PoolConfig::default());
        let channel = pool.channel("ok");
        ask(&channel).await.unwrap();
        drop(pool);
        ask(&channel).await.unwrap();
        assert_eq!((net.dials(), net.open()), (1, 1));
        drop(channel);
        sleep(SECOND).await;
        assert_eq!((net.open(), Arc::strong_count(&net)), (0, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_finished_attempt_releases_its_memory() {
        let (pool, _) = pool(PoolConfig::default());
        let channel = pool.channel("refuse");
        ask(&channel).await.unwrap_err();
        sleep(SECOND).await;
        assert_eq!(Arc::weak_count(&channel.target.entries()[0]), 0);
    }
}
