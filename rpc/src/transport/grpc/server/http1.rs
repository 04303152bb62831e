//! Serves HTTP/1.1 connections. Browsers use HTTP/1.1 without TLS, so only gRPC-Web and the Connect protocol are available.

use crate::dispatch::Terminal as _;
use std::{
    convert::Infallible,
    future::{Future, pending, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc, Weak,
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
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::io::{InspectReader, InspectWriter};

use super::{
    call::{Admitted, refused},
    connection::ConnectionContext,
    in_flight::{Chunk, InFlight, Recorded, unread_over_limit},
    protocols::ResponseBody,
    shutdown::{NEXT_CALL_TIMEOUT, Step},
    state::ServerState,
};
use crate::{
    admission::Caller,
    dispatch::BoxFuture,
    peers::Traffic,
    platform::waking_workers,
    transport::grpc::{
        protocol::{Outbound, headers::is_grpc},
        socket::{Duplex, LINGER, linger},
    },
};
use crate::{call::HttpCaller, status::OneLine};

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
    let (activity, mut active) = watch::channel(Activity::default());
    let (latest, mut calls) = watch::channel(Weak::new());
    let service = service_fn(move |request: http::Request<Incoming>| {
        let (connection, activity) = (Arc::clone(&called), activity.clone());
        let method = connection.router.resolve(request.uri().path());
        let (call, admitted) = InFlight::begin(&connection, method);
        latest.send_replace(Arc::downgrade(&call));
        async move { Ok::<_, Infallible>(answer(&connection, activity, call, admitted, request).await) }
    });
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        // As over HTTP/2, twice the limit leaves room for the headers that are not metadata.
        .max_headers(2 * shared.router.size_limits().metadata_entries())
        .max_buf_size(8 * shared.router.size_limits().metadata_bytes());
    let mut http1 = pin!(builder.serve_connection(TokioIo::new(io), service));
    let mut shutdown = connection.shutdown(Duration::ZERO);
    let mut demoted = pin!(connection.caller.demoted().fuse());
    let (mut drains, mut cut) = (false, None);
    let mut idle = active.clone();
    loop {
        select! {
            end = &mut http1 => {
                if let Err(error) = end {
                    tracing::debug!(peer = %connection.peer, error = %OneLine(&error), "a connection broke");
                    connection.session.close(&format!("the connection broke: {error}"));
                }
                return;
            }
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
            // HTTP/1.1 has no GOAWAY, and a request may already be on its way while the connection is idle. Therefore the server answers
            // one more request with `connection: close`. It closes the connection without a response only if no request arrives.
            () = idle_for(NEXT_CALL_TIMEOUT, &mut idle), if drains => {
                drains = false;
                http1.as_mut().graceful_shutdown();
            }
            // A response enforces its own deadline, but it is not polled while the client does not read.
            () = overdue(&mut active) => {
                tracing::debug!(peer = %connection.peer, "an answer was not read within its deadline");
                return connection.session.close("a response was not read within its deadline");
            }
            limit = unread(&mut calls) => {
                connection.report_unread(limit);
                return connection.session.close("a response was not read (`GrpcServer::max_unread_bytes`)");
            }
        }
    }
}

/// Activity of a connection, which has at most one call at a time.
#[derive(Clone, Copy, Debug, Default)]
enum Activity {
    #[default]
    Idle,
    /// A call is in flight. Its response may have a deadline.
    Answering(Option<Instant>),
}

/// Waits until no call has been in flight for the given time.
///
/// # Cancel safety
/// Dropping the future restarts the measurement.
async fn idle_for(time: Duration, activity: &mut watch::Receiver<Activity>) {
    loop {
        let is_idle = |activity: &Activity| matches!(activity, Activity::Idle);
        if activity.wait_for(is_idle).await.is_err() {
            return pending().await;
        }
        if timeout(time, activity.changed()).await.is_err() {
            return;
        }
    }
}

/// Waits until a response has exceeded its deadline and was not read by the client.
///
/// # Cancel safety
/// The future can be dropped and created again.
async fn overdue(activity: &mut watch::Receiver<Activity>) {
    let late = async |now| match now {
        Activity::Answering(Some(until)) => sleep_until(until + LINGER).await,
        Activity::Answering(None) | Activity::Idle => pending().await,
    };
    with_latest(activity, late).await;
}

/// Waits until the server has no memory left for a response that the client does not read. Returns the limit.
///
/// # Cancel safety
/// The future can be dropped and created again.
async fn unread(calls: &mut watch::Receiver<Weak<InFlight>>) -> usize {
    with_latest(calls, unread_over_limit).await
}

/// Runs `wait` with the current value, and starts it again whenever the value changes.
async fn with_latest<T: Clone, F: Future>(
    values: &mut watch::Receiver<T>,
    wait: impl Fn(T) -> F,
) -> F::Output {
    loop {
        let value = values.borrow_and_update().clone();
        select! {
            output = wait(value) => return output,
            changed = values.changed() => if changed.is_err() {
                return pending().await;
            }
        }
    }
}

async fn answer(
    connection: &ConnectionContext,
    activity: watch::Sender<Activity>,
    call: Arc<InFlight>,
    mut admitted: Admitted,
    request: http::Request<Incoming>,
) -> http::Response<Answer> {
    activity.send_replace(Activity::Answering(None));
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
    if connection.drains() {
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response.map(|mut body| {
        activity.send_replace(Activity::Answering(body.deadline()));
        let abort = Arc::clone(&connection.abort);
        // The connection may have been aborted before the response began.
        if connection.is_aborted() {
            body.abort(connection.abort_status());
        }
        Answer {
            body: Recorded::new(body, call),
            abort: Some(Box::pin(async move { *abort.wait().await })),
            activity,
        }
    })
}

/// Body of a response.
struct Answer {
    body: Recorded,
    /// `None` after the call was aborted.
    abort: Option<BoxFuture<'static, ()>>,
    activity: watch::Sender<Activity>,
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
        self.activity.send_replace(Activity::Idle);
    }
}
