//! [`Attempts`]: makes a call on the connections of a pool, and decides when to send it again.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;

use super::{lease::Lease, target::Target};
use crate::{
    call::{
        Connect, Dispatch, Refused, Request, Response, Retrier, Wait,
        connection::Ejection,
        oneway::Deliveries,
        retry::{Policy, Replayable, RetryRule},
    },
    message::{Code, Result, Status},
    platform::{Backoff, Instant, lock},
};

/// Maximum number of times that a call is sent again after the server refused it on a connection that stays open, because the server had
/// reached its limit of concurrent calls.
const MAX_REFUSALS: u32 = 8;

/// Delay before a refused call is sent again. The wait ends early if the connection ends.
const REFUSED_AFTER: Backoff = Backoff {
    first: Duration::from_millis(10),
    longest: Duration::from_secs(1),
};

/// Maximum number of times that a call is sent again because its connection ended before the server saw the call. Each attempt uses an open
/// connection.
const MAX_RESENDS: u32 = 1000;

/// The attempts of one call.
pub(super) struct Attempts<'a, C: Connect> {
    target: &'a Arc<Target<C>>,
    channel: &'a Deliveries,
    /// Connection of the attempt that has failed. `None` if no connection could be opened. Boxed, because few attempts fail.
    lease: Option<Box<Lease<C>>>,
    /// Whether the call is retried if a handler may have seen it.
    is_retried: bool,
    /// Whether the call waits for its server until its deadline.
    waits: bool,
    max_refusals: u32,
    /// Number of failed attempts that a handler may have seen.
    retries: u32,
    refusals: u32,
    resends: u32,
}

impl<'a, C: Connect> Attempts<'a, C> {
    pub(super) const fn new(
        target: &'a Arc<Target<C>>,
        channel: &'a Deliveries,
        retries: bool,
        request: &Request,
    ) -> Self {
        // A layer above that retries the call may have a better alternative than waiting.
        let is_outermost = matches!(request.attempt.retrier, Retrier::Pool);
        Self {
            target,
            channel,
            lease: None,
            is_retried: retries && is_outermost,
            waits: matches!(request.attempt.wait, Wait::Yes),
            max_refusals: if is_outermost { MAX_REFUSALS } else { 1 },
            retries: 0,
            refusals: 0,
            resends: 0,
        }
    }
}

impl<C: Connect> Policy for Attempts<'_, C> {
    async fn attempt(&mut self, kept: &mut Replayable<'_>) -> Result<Response> {
        let (target, request) = (self.target, &mut kept.request);
        if self.retries > 0 {
            request.set_previous_attempts(self.retries);
        }
        let (method, reroute) = (&request.method, &request.attempt.reroute);
        let tried = request.attempt.retrier.tried();
        let is_ordered = request
            .state
            .delivery()
            .is_some_and(|delivery| delivery.is_ordered());
        let mut lease = match tried.and_then(|tried| target.untried(tried)).or_else(|| {
            if is_ordered {
                target.ready_in_order()
            } else {
                target.ready()
            }
        }) {
            Some(lease) => lease,
            // Boxed to keep the future small: most calls find an open connection.
            None => {
                Box::pin(reroute.clone().wait(target.connected(
                    method,
                    request.deadline,
                    (request.attempt.wait, self.channel),
                )))
                .await?
            }
        };
        if let Some(tried) = tried {
            lock(tried).push(Arc::as_ptr(lease.entry()).addr());
        }
        if let Some(delivery) = request.state.delivery() {
            delivery.enter(&lease.entry().destination);
        }
        if is_ordered {
            *lock(&target.ordered_member) = Arc::downgrade(lease.entry());
        }
        if !lease.claim(method.may_stream(), usize::MAX) {
            lease = Box::pin(
                reroute.clone().wait(
                    target
                        .overflow(lease, method, request.deadline, self.channel)
                        .map(Ok),
                ),
            )
            .await?;
        }
        if target.is_balanced() {
            // A stream can be quiet for a good reason, so only its deadline blames the server.
            lease.waits_since = (!request.body.is_stream()).then(Instant::now);
            lease.deadline = request.deadline;
        }
        let answer = loop {
            match lease.connection.dispatch(kept.copy()).await {
                // The outline must reach the member that has asked, or that member would ask again each time.
                Err(status) if kept.add_outline_for(&status) => {}
                answer => break answer,
            }
        };
        match answer {
            Ok(mut response) => {
                lease.answered();
                lease.has_failed = Some(false);
                lease.waits_since = None;
                lease.deadline = lease.deadline.filter(|_| response.body.is_stream());
                target.throttle.succeeded();
                if response.body.is_stream() {
                    // The connection stays in use until the stream is dropped.
                    response.body.observe(move |part| {
                        let lease = &mut lease;
                        match part {
                            Ok(_) => lease.deadline = None,
                            Err(status) => lease.has_failed = Ejection::is_failure(status),
                        }
                    });
                }
                Ok(response)
            }
            Err(status) => {
                lease.has_failed = Ejection::is_failure(&status);
                self.lease = Some(Box::new(lease));
                Err(status)
            }
        }
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        let (mut lease, throttle) = (self.lease.take()?, &self.target.throttle);
        // Another member may take the call. Otherwise the back-off answers with the same reason.
        if Refused::is_source_of(status) {
            // The back-off also paces a call that waits, so its refusals need no limit.
            self.refusals += u32::from(!self.waits || status.code() != Code::Unavailable);
            return (lease.is_over(Duration::ZERO).await && self.refusals <= MAX_REFUSALS)
                .then_some(Duration::ZERO);
        }
        // All other codes are answers of the server.
        if status.code() != Code::Unavailable {
            lease.answered();
            return None;
        }
        if status.is_wrong_codec() {
            return None;
        }
        let is_over = lease.is_over(Duration::ZERO).await;
        if status.was_accepted() {
            // All calls on a lost connection count as one failure.
            if !is_over || lease.is_first_lost() {
                throttle.failed();
            }
            self.retries += 1;
            let rule = &RetryRule::DEFAULT;
            return (self.is_retried && rule.allows(self.retries, Some(throttle)))
                .then(|| rule.delay(self.retries));
        }
        if is_over && self.resends < MAX_RESENDS {
            self.resends += 1;
            return Some(Duration::ZERO);
        }
        // Metadata of a refusal is meant for the caller, such as the transport of the service.
        if self.refusals >= self.max_refusals || !status.metadata().is_empty() {
            return None;
        }
        self.refusals += 1;
        // If the connection ends meanwhile, the call can be sent at once on a new connection.
        lease.is_over(REFUSED_AFTER.jittered(self.refusals)).await;
        Some(Duration::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use crate::call::Body;
    use std::sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    };

    use futures_util::future::join_all;
    use tokio::{sync::watch, time::Instant};

    use super::*;
    use crate::{
        Layer, Pool, PooledChannel, Streaming,
        client::Client,
        fixture::*,
        message::{Codec, MethodDescriptor},
        middleware,
    };

    /// A server with a script for each connection. A script contains one word for each call, and the last word is repeated. Further
    /// connections use the last script.
    ///
    /// - `ok`: answers the call.
    /// - `refused`: refuses the call before a handler sees it.
    /// - `away`: the same, and the connection accepts no further calls.
    /// - `busy`: a handler fails the call.
    /// - `lost`: the connection ends while a handler has the call.
    /// - a number: a handler fails the call and asks for a retry after this number of milliseconds.
    #[derive(Clone)]
    struct Server(Arc<Inner>);

    struct Inner {
        scripts: Vec<&'static str>,
        dials: AtomicUsize,
        /// Number of previous attempts that each received call states.
        calls: Mutex<Vec<Option<String>>>,
    }

    #[derive(Clone)]
    struct Connection {
        server: Server,
        script: &'static str,
        at: Arc<AtomicUsize>,
        closed: watch::Sender<bool>,
    }

    impl Connect for Server {
        type Peer = ();
        type Connection = Connection;

        async fn connect(&self, (): &()) -> Result<Connection> {
            let dial = self.0.dials.fetch_add(1, Ordering::Relaxed);
            let scripts = &self.0.scripts;
            Ok(Connection {
                server: self.clone(),
                script: scripts[dial.min(scripts.len() - 1)],
                at: Arc::default(),
                closed: watch::Sender::new(false),
            })
        }

        async fn closed(connection: &Connection) -> Status {
            let mut closed = connection.closed.subscribe();
            let _ = closed.wait_for(|closed| *closed).await;
            Status::unavailable("closed")
        }
    }

    impl Dispatch for Connection {
        async fn dispatch(&self, mut request: Request) -> Result<Response> {
            let attempts = request.metadata.get("grpc-previous-rpc-attempts");
            let attempts = attempts.map(str::to_owned);
            self.server.0.calls.lock().unwrap().push(attempts);
            let words: Vec<&str> = self.script.split(' ').collect();
            let at = self.at.fetch_add(1, Ordering::Relaxed);
            let mut status = Status::unavailable("as the script says");
            match words[at.min(words.len() - 1)] {
                "ok" => {
                    // Returns all requests, so that the test can check that a repeated call is complete.
                    let mut all = Vec::new();
                    while let Some(message) = request.body.next().await {
                        all.extend_from_slice(&message?);
                    }
                    return Ok(Response::new(Body::one(all.into())));
                }
                "refused" => return Err(status.with_not_accepted()),
                "away" => {
                    // Reads a part of the requests first.
                    let _ = request.body.next().await;
                    self.closed.send_replace(true);
                    return Err(status.with_not_accepted());
                }
                "lost" => {
                    self.closed.send_replace(true);
                }
                "busy" => {}
                ms => status
                    .metadata_mut()
                    .append_raw("grpc-retry-pushback-ms".into(), ms.into())
                    .unwrap(),
            }
            Err(status)
        }
    }

    fn serve(scripts: &[&'static str]) -> (Server, PooledChannel<Server>) {
        let server = Server(Arc::new(Inner {
            scripts: scripts.to_vec(),
            dials: AtomicUsize::new(0),
            calls: Mutex::default(),
        }));
        let channel = Pool::new(server.clone()).channel(());
        (server, channel)
    }

    fn request(method: &'static MethodDescriptor) -> Request {
        Request::new(method, Codec::Protobuf, Body::one("hello".into()))
    }

    /// Makes a call to a server with these scripts. Returns whether the call was answered, and the numbers of calls and connections that
    /// were needed.
    async fn check(scripts: &[&'static str], idempotent: bool) -> (bool, usize, usize) {
        let (server, channel) = serve(scripts);
        let name = if idempotent { IDEMPOTENT } else { UNARY };
        let answer = channel.dispatch(request(method(name))).await;
        if let Ok(response) = &answer {
            assert_eq!(response.body.as_one().unwrap(), "hello");
        }
        let calls = server.0.calls.lock().unwrap().len();
        (
            answer.is_ok(),
            calls,
            server.0.dials.load(Ordering::Relaxed),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_no_handler_saw_is_sent_again() {
        for idempotent in [false, true] {
            assert_eq!(check(&["away", "ok"], idempotent).await, (true, 2, 2));
            assert_eq!(check(&["refused ok"], idempotent).await, (true, 2, 1));
            assert_eq!(
                check(&["refused refused away", "ok"], idempotent).await,
                (true, 4, 2)
            );
            let (answered, calls, dials) = check(&["refused"], idempotent).await;
            assert_eq!(
                (answered, calls, dials),
                (false, 1 + MAX_REFUSALS as usize, 1)
            );
            // A server that closes every connection is not dialled any more after some attempts.
            assert_eq!(check(&["away"], idempotent).await, (false, 101, 101));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_a_handler_may_have_seen_is_retried_if_it_is_idempotent() {
        assert_eq!(check(&["lost", "ok"], false).await, (false, 1, 1));
        assert_eq!(check(&["lost", "ok"], true).await, (true, 2, 2));
        assert_eq!(check(&["busy busy busy ok"], true).await, (true, 4, 1));
        assert_eq!(check(&["busy"], true).await, (false, 4, 1));
        assert_eq!(check(&["-1 ok"], true).await, (false, 1, 1));
        let began = Instant::now();
        assert_eq!(check(&["7000 ok"], true).await, (true, 2, 1));
        assert_eq!(began.elapsed(), Duration::from_secs(7));
    }

    #[tokio::test(start_paused = true)]
    async fn only_retries_are_counted_for_the_server() {
        let (server, channel) = serve(&["away", "refused busy busy ok"]);
        channel.dispatch(request(method(IDEMPOTENT))).await.unwrap();
        let counted = [None, None, None, Some("1"), Some("2")];
        let counted = counted.map(|count| count.map(str::to_owned));
        assert_eq!(*server.0.calls.lock().unwrap(), counted);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_stop_while_a_server_fails_all_calls_and_can_be_switched_off() {
        let (server, channel) = serve(&["busy"]);
        for _ in 0..100 {
            channel
                .dispatch(request(method(IDEMPOTENT)))
                .await
                .unwrap_err();
        }
        let calls = server.0.calls.lock().unwrap().len();
        assert!((101..110).contains(&calls), "{calls}");

        let (server, _) = serve(&["busy ok"]);
        let channel = Pool::new(server).without_retries().channel(());
        channel
            .dispatch(request(method(IDEMPOTENT)))
            .await
            .unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn only_one_layer_retries_a_call() {
        let (server, channel) = serve(&["busy"]);
        let channel = middleware::Retry::new().max_attempts(3).layer(channel);
        channel
            .dispatch(request(method(IDEMPOTENT)))
            .await
            .unwrap_err();
        assert_eq!(server.0.calls.lock().unwrap().len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_not_sent_again_after_its_deadline() {
        let (server, channel) = serve(&["busy"]);
        let mut hurried = request(method(IDEMPOTENT));
        hurried.deadline = Some(Instant::now() + Duration::from_millis(40));
        channel.dispatch(hurried).await.unwrap_err();
        assert_eq!(server.0.calls.lock().unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn request_streams_are_sent_again_from_their_beginning() {
        let (_, channel) = serve(&["away", "away", "ok"]);
        let words: Streaming<Text> = Streaming::from_iter(["a", "b", "c"].map(Text::from));
        let joined: Result<Text> = Client::new(channel)
            .client_streaming(method(JOIN), words)
            .await;
        assert_eq!(
            joined.unwrap().0.replace(|c: char| c.is_control(), ""),
            "abc"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_closes_each_connection_after_some_calls_loses_none() {
        let (server, channel) = serve(&["ok ok ok ok ok ok ok ok ok ok away"]);
        for _ in 0..20 {
            let calls = (0..50).map(|_| channel.dispatch(request(method(UNARY))));
            assert!(join_all(calls).await.iter().all(Result::is_ok));
        }
        assert!(server.0.dials.load(Ordering::Relaxed) >= 20);
    }
}
