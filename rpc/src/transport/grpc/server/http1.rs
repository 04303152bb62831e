//! Serves HTTP/1.1 connections. Browsers use HTTP/1.1 without TLS, so only gRPC-Web, the Connect protocol and web routes are available.

use crate::{
    call::{BoxFuture, HttpCaller, Terminal as _},
    platform::{lock, text::OneLine, waking_workers},
    server::{admission::Caller, peers::Traffic},
    transport::{
        grpc::{
            protocol::{Outbound, headers::is_grpc},
            socket::{LINGER, linger},
        },
        stream::Duplex,
    },
};
use std::{
    convert::Infallible,
    future::{Future, pending, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, future::OptionFuture};
use http::{
    HeaderValue, StatusCode,
    header::{CONNECTION, CONTENT_TYPE},
};
use http_body::{Body as HttpBody, Frame};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
#[cfg(feature = "grpc-connect")]
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, split};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::io::{InspectReader, InspectWriter};

use super::{
    call::{Admitted, refused},
    connection::ConnectionContext,
    in_flight::{Chunk, InFlight, Recorded, left_unread},
    protocols::ResponseBody,
    shutdown::{NEXT_CALL_TIMEOUT, Step},
    state::ServerState,
};

/// Time limit for an idle connection, and for receiving the headers of a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves the calls of a connection one after the other, until the client closes the connection or the server has drained it.
pub(crate) async fn serve(
    shared: &Arc<ServerState>,
    mut io: impl Duplex,
    caller: Arc<Caller>,
    socket: HttpCaller,
) {
    // The handlers run on this task.
    waking_workers(pin!(serve_calls(shared, &mut io, caller, socket))).await;
    linger(io).await;
}

async fn serve_calls(
    shared: &Arc<ServerState>,
    io: &mut impl Duplex,
    caller: Arc<Caller>,
    socket: HttpCaller,
) {
    let [received, sent] = <[Arc<AtomicU64>; 2]>::default();
    let counter = |total: &Arc<AtomicU64>| {
        let total = Arc::clone(total);
        move |bytes: &[u8]| _ = total.fetch_add(bytes.len() as u64, Relaxed)
    };
    let io = InspectWriter::new(InspectReader::new(io, counter(&received)), counter(&sent));
    let meter = move || Traffic {
        received_bytes: received.load(Relaxed),
        sent_bytes: sent.load(Relaxed),
        ..Traffic::default()
    };
    let (connection, _presence) = ConnectionContext::new(shared, caller, socket, meter).await;
    let called = Arc::clone(&connection);
    let latest = Arc::new(Mutex::new(Latest::default()));
    let watched = Arc::clone(&latest);
    let service = service_fn(move |request: http::Request<Incoming>| {
        let (connection, latest) = (Arc::clone(&called), Arc::clone(&latest));
        let method = connection.router.resolve(request.uri().path());
        let (call, admitted) = InFlight::begin(&connection, method);
        lock(&latest).begin(&call);
        async move { Ok::<_, Infallible>(answer(&connection, latest, call, admitted, request).await) }
    });
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        // As over HTTP/2, twice the limit leaves room for the headers that are not metadata.
        .max_headers(2 * shared.router.size_limits().metadata_entries())
        .max_buf_size(8 * shared.router.size_limits().metadata_bytes());
    let mut http1 = builder.serve_connection(TokioIo::new(io), service);
    let mut shutdown = connection.shutdown(Duration::ZERO);
    let mut demoted = pin!(connection.caller.demoted().fuse());
    let (mut drains, mut cut) = (false, None);
    let mut unread = pin!(following(
        &watched,
        |it| it.number,
        |it| left_unread(it.call)
    ));
    loop {
        let state = |it: &Latest| (it.number, it.activity);
        let timed = following(&watched, state, move |it| it.activity.timed_out(drains));
        // The latest call changes only while hyper is polled. These futures are polled after it, and so need no wake-up for that.
        let served = async {
            tokio::select! {
                biased;
                end = &mut http1 => Event::Ended(end),
                event = timed => event,
                () = &mut unread => Event::Unread,
            }
        };
        select! {
            event = served => match event {
                Event::Ended(Ok(())) => break,
                Event::Ended(Err(error)) => {
                    tracing::debug!(peer = %connection.peer, error = %OneLine(&error), "a connection broke");
                    return connection.session.close(&format!("the connection broke: {error}"));
                }
                Event::Idle => {
                    drains = false;
                    Pin::new(&mut http1).graceful_shutdown();
                }
                Event::Overdue => {
                    tracing::debug!(peer = %connection.peer, "an answer was not read within its deadline");
                    return connection.session.close("a response was not read within its deadline");
                }
                Event::Unread => {
                    return connection.session.close("a response was not read (`GrpcServer::max_unread_bytes`)");
                }
            },
            () = &mut demoted => shutdown.begin(),
            Some(()) = OptionFuture::from(cut.as_mut()) => return,
            step = shutdown.next() => match step {
                Step::Drain => {
                    drains = true;
                    connection.drain();
                    connection.on_drain(&mut shutdown);
                    cut = Some(Box::pin(connection.subscriber_overdue()));
                }
                Step::CloseIdle => {}
                Step::Abort => connection.abort(),
                Step::Close => return,
            },
        }
    }
    #[cfg(feature = "grpc-connect")]
    if let Some(pipe) = { lock(&connection.upgraded).take() } {
        let http1::Parts { io, read_buf, .. } = http1.into_parts();
        let (from_client, mut to_client) = split(io.into_inner());
        let (mut from_route, mut to_route) = split(pipe);
        let upload = async {
            let _ = copy(&mut (&read_buf[..]).chain(from_client), &mut to_route).await;
            let _ = to_route.shutdown().await;
            // The route can send its last frames, but cannot keep a connection whose client has gone.
            sleep(LINGER).await;
        };
        select! {
            () = upload => {}
            _ = copy(&mut from_route, &mut to_client) => {}
            () = demoted => {}
            () = shared.admission.shutdown().begun() => {}
            _ = connection.session.closed() => {}
        }
    }
}

enum Event {
    Ended(hyper::Result<()>),
    /// No request has arrived during a drain.
    Idle,
    /// A response has exceeded its deadline, and the client does not read it.
    Overdue,
    /// The server has no memory left for a response that the client does not read.
    Unread,
}

/// The latest call of a connection, which has at most one call at a time.
#[derive(Clone, Default)]
struct Latest {
    number: u64,
    call: Weak<InFlight>,
    activity: Activity,
}

impl Latest {
    fn begin(&mut self, call: &Arc<InFlight>) {
        *self = Self {
            number: self.number + 1,
            call: Arc::downgrade(call),
            activity: Activity::Answering(None),
        };
    }
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Activity {
    #[default]
    Idle,
    /// The call is in flight. Its response may have a deadline.
    Answering(Option<Instant>),
}

impl Activity {
    /// Waits until this activity has lasted too long.
    async fn timed_out(self, drains: bool) -> Event {
        match self {
            // HTTP/1.1 has no GOAWAY, and a request may already be on its way while the connection is idle. Therefore the server answers
            // one more request with `connection: close`. It closes the connection without a response only if no request arrives.
            Self::Idle if drains => sleep(NEXT_CALL_TIMEOUT).map(|()| Event::Idle).await,
            // A response enforces its own deadline, but it is not polled while the client does not read.
            Self::Answering(Some(until)) => {
                sleep_until(until + LINGER).map(|()| Event::Overdue).await
            }
            _ => pending().await,
        }
    }
}

/// Runs `wait`, and begins again whenever a poll finds another `key`.
async fn following<K: PartialEq, F: Future>(
    latest: &Mutex<Latest>,
    key: impl Fn(&Latest) -> K,
    wait: impl Fn(Latest) -> F,
) -> F::Output {
    let (mut known, mut waiting) = (None, pin!(OptionFuture::from(None)));
    poll_fn(|cx| {
        let now = lock(latest).clone();
        if known.replace(key(&now)) != known {
            waiting.set(Some(wait(now)).into());
        }
        let output = waiting.as_mut().poll(cx);
        output.map(|output| output.expect("the first poll has set the future"))
    })
    .await
}

async fn answer(
    connection: &ConnectionContext,
    latest: Arc<Mutex<Latest>>,
    call: Arc<InFlight>,
    mut admitted: Admitted,
    request: http::Request<Incoming>,
) -> http::Response<Answer> {
    if connection.is_aborted() {
        admitted.refusal = Some(connection.abort_status().with_not_accepted());
    }
    let mut response = if is_grpc(request.headers().get(CONTENT_TYPE)) {
        // HTTP/1.1 responses have no trailers for the gRPC status.
        let mut response = http::Response::new(ResponseBody::Router(Outbound::nothing()));
        *response.status_mut() = StatusCode::HTTP_VERSION_NOT_SUPPORTED;
        response
    } else {
        let answered = call.watch(&mut admitted);
        let mut answer = pin!(connection.answer(admitted, request).inspect(|_| answered()));
        let mut abort = pin!(connection.aborted());
        poll_fn(|cx| match answer.as_mut().poll(cx) {
            Poll::Ready(response) => Poll::Ready(response),
            Poll::Pending => abort
                .as_mut()
                .poll(cx)
                .map(|()| refused(&connection.abort_status()).map(ResponseBody::Router)),
        })
        .await
    };
    if connection.drains() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response.map(|mut body| {
        lock(&latest).activity = Activity::Answering(body.deadline());
        let abort = Arc::clone(&connection.abort);
        // The connection may have been aborted before the response began.
        if connection.is_aborted() {
            body.abort(connection.abort_status());
        }
        Answer {
            body: Recorded::new(body, call),
            abort: Some(Box::pin(async move { *abort.wait().await })),
            latest,
        }
    })
}

/// Body of a response.
struct Answer {
    body: Recorded,
    /// `None` after the call was aborted.
    abort: Option<BoxFuture<'static, ()>>,
    latest: Arc<Mutex<Latest>>,
}

impl HttpBody for Answer {
    type Data = Chunk;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunk>, Self::Error>>> {
        let this = self.get_mut();
        let frame = Pin::new(&mut this.body).poll_frame(cx);
        if frame.is_pending()
            && let Some(abort) = &mut this.abort
            && abort.as_mut().poll(cx).is_ready()
        {
            this.abort = None;
            this.body.end_with_connection();
            return Pin::new(&mut this.body).poll_frame(cx);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        lock(&self.latest).activity = Activity::Idle;
    }
}
