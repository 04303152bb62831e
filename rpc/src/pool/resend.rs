//! [`send`]: makes a call on a connection of the pool, and sends it again where that is safe.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::{entry::Lease, target::Target};
use crate::{
    backoff::Backoff,
    call::{
        Batch, Body, BodyStream, Deliveries, Kept, Method, Recall, Request, Response,
        unless_recalled,
    },
    code::Code,
    dispatch::{Connect, Dispatch},
    metadata::Metadata,
    retry::{Pushback, is_in_time},
    status::{Result, Status},
};

/// Maximum number of attempts of an idempotent call that a handler may have seen.
const MAX_ATTEMPTS: u32 = 4;

/// Delay before the retry of an idempotent call.
const RETRY_AFTER: Backoff = Backoff {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(2),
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

/// Makes a call on a connection of `target`, and sends the call again where that is safe.
pub(super) async fn send<C: Connect>(
    target: &Arc<Target<C>>,
    deliveries: &Arc<Deliveries>,
    retries: bool,
    mut request: Request,
) -> Result<Response> {
    deliveries.admit(&request)?;
    let mut lease = target
        .connection(&request.method, request.deadline, request.recall.as_ref())
        .await?;
    let kept = Kept::of(&mut request, &target.kept_bytes);
    match lease.connection.dispatch(request).await {
        Ok(response) => {
            kept.stop();
            Ok(answered(target, lease, response))
        }
        // Boxed to keep the future of successful calls small.
        Err(status) => {
            let head = kept.head();
            let method = head.method.descriptor();
            let call = FailedCall {
                target,
                method: head.method.clone(),
                deadline: head.deadline,
                recall: head.recall.clone(),
                // A layer above that can withdraw the call also retries it.
                is_retried: retries
                    && head.recall.is_none()
                    && method.is_some_and(|method| method.idempotent),
                attempts: 1,
                refusals: 0,
                resends: 0,
                was_accepted: false,
            };
            if !is_retryable(&status) {
                lease.answered();
            }
            Box::pin(call.resend(kept, lease, status)).await
        }
    }
}

fn answered<C: Connect>(
    target: &Target<C>,
    mut lease: Lease<C>,
    mut response: Response,
) -> Response {
    lease.answered();
    target.throttle.succeeded();
    if response.body.is_stream() {
        response.body = Body::stream(Responses {
            body: response.body,
            _lease: lease,
        });
    }
    response
}

/// Returns whether a call with this status may be sent again. All other codes are answers of the server.
fn is_retryable(status: &Status) -> bool {
    status.code() == Code::Unavailable
}

/// A failed call and its previous attempts.
struct FailedCall<'a, C: Connect> {
    target: &'a Arc<Target<C>>,
    method: Method,
    deadline: Option<Instant>,
    recall: Option<Arc<Recall>>,
    /// Whether the call is retried if a handler may have seen it.
    is_retried: bool,
    /// Number of attempts that a handler may have seen, including the current one.
    attempts: u32,
    refusals: u32,
    resends: u32,
    /// Whether a handler may have seen an earlier attempt.
    was_accepted: bool,
}

impl<C: Connect> FailedCall<'_, C> {
    /// Sends the call again for as long as that is safe.
    async fn resend(
        mut self,
        mut kept: Kept,
        mut lease: Lease<C>,
        mut status: Status,
    ) -> Result<Response> {
        loop {
            status = status.of_this_call();
            let Some(delay) = self.next_delay(&lease, &status).await else {
                return Err(self.end(status));
            };
            drop(lease);
            self.was_accepted |= status.was_accepted();
            let Some(mut request) = kept.again() else {
                return Err(self.end(status));
            };
            if self.attempts > 1 {
                request.metadata.set_previous_attempts(self.attempts - 1);
            }
            if !delay.is_zero() {
                let wait = async {
                    sleep(delay).await;
                    Ok(())
                };
                unless_recalled(self.recall.as_ref(), wait)
                    .await
                    .map_err(|recalled| self.end(recalled))?;
            }
            tracing::debug!(path = self.method.path(), %status, attempt = self.attempts, "the call is sent again");
            let connection =
                self.target
                    .connection(&self.method, self.deadline, self.recall.as_ref());
            lease = connection.await.map_err(|status| self.end(status))?;
            kept = Kept::of(&mut request, &self.target.kept_bytes);
            status = match lease.connection.dispatch(request).await {
                Ok(response) => {
                    kept.stop();
                    return Ok(answered(self.target, lease, response));
                }
                Err(status) => status,
            };
        }
    }

    /// Returns the delay before the next attempt, or `None` if the call must not be sent again.
    async fn next_delay(&mut self, lease: &Lease<C>, status: &Status) -> Option<Duration> {
        // A wrong codec can be corrected only by the client that encoded the call.
        if !is_retryable(status) || status.is_wrong_codec() {
            return None;
        }
        let delay = if status.was_accepted() {
            self.retry_after(lease, status).await?
        } else if self.resends < MAX_RESENDS && lease.is_over(Duration::ZERO).await {
            self.resends += 1;
            Duration::ZERO
        } else {
            self.refused_after(lease, status).await?
        };
        let is_wanted_back = self
            .recall
            .as_ref()
            .is_some_and(|recall| recall.is_wanted());
        (is_in_time(self.deadline, delay) && !is_wanted_back).then_some(delay)
    }

    /// Returns the delay before the retry of a call that a handler may have seen.
    async fn retry_after(&mut self, lease: &Lease<C>, status: &Status) -> Option<Duration> {
        let Target { throttle, .. } = &**self.target;
        // All calls on a lost connection count as one failure.
        if !lease.is_over(Duration::ZERO).await || lease.is_first_lost() {
            throttle.failed();
        }
        let pushback = Pushback::of(status);
        if !self.is_retried
            || self.attempts >= MAX_ATTEMPTS
            || pushback == Some(Pushback::Never)
            || !throttle.allows()
        {
            return None;
        }
        let delay = match pushback {
            Some(Pushback::After(delay)) => delay,
            _ => RETRY_AFTER.jittered(self.attempts),
        };
        self.attempts += 1;
        Some(delay)
    }

    /// Returns the delay before a call is sent again that the server refused on an open connection.
    async fn refused_after(&mut self, lease: &Lease<C>, status: &Status) -> Option<Duration> {
        // A layer above that can withdraw the call may have a better alternative than waiting.
        let most = if self.recall.is_some() {
            1
        } else {
            MAX_REFUSALS
        };
        // Metadata of a refusal contains information for the caller, such as the transport that serves the service.
        if self.refusals >= most || !status.metadata().is_empty() {
            return None;
        }
        self.refusals += 1;
        let delay = REFUSED_AFTER.jittered(self.refusals);
        // Waits for the delay, or until the connection ends. The call can then be sent immediately on a new connection.
        lease.is_over(delay).await;
        Some(Duration::ZERO)
    }

    /// Returns the status of the whole call.
    fn end(&self, status: Status) -> Status {
        if self.was_accepted {
            status.with_accepted()
        } else {
            status
        }
    }
}

/// A response stream. The connection stays in use until the stream is dropped.
struct Responses<C: Connect> {
    body: Body,
    _lease: Lease<C>,
}

impl<C: Connect> Unpin for Responses<C> {}

impl<C: Connect> BodyStream for Responses<C> {
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.get_mut().body.poll_next(cx)
    }

    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.get_mut().body.poll_batch(cx)
    }

    fn trailers(self: Pin<&mut Self>) -> Metadata {
        self.get_mut().body.take_trailers()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    };

    use futures_util::future::join_all;
    use tokio::sync::watch;

    use super::*;
    use crate::{
        Layer, Pool, PooledChannel, Streaming, call::Codec, client::Client, fixture::*,
        method::MethodDescriptor, middleware,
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
