//! Runs a call on a stream of HTTP/2: waits for its response, and sends the response as fast as the client reads it.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    task::Poll,
};

use futures_util::FutureExt as _;
use h2::{Reason, server::SendResponse};
use http::header::CONTENT_TYPE;
use http_body::Body as _;
use tokio::time::{Instant, Sleep, sleep_until, timeout};

use super::{
    call::refused,
    connection::{ConnectionContext, response_not_read},
    in_flight::{Chunk, InFlight, Recorded, left_unread},
    protocols::ResponseBody,
    woken::wakes_connection,
};

use crate::{
    call::oneway::SlotGuard,
    message::MethodDescriptor,
    platform::wake_worker,
    transport::grpc::{
        http2::{Pump, RecvBody},
        protocol::headers::find,
        socket::LINGER,
    },
};

/// Admits a call of any kind, and returns the future that runs it.
pub(super) fn serve_call(
    connection: Arc<ConnectionContext>,
    (method, mut request): (Option<&'static MethodDescriptor>, http::Request<RecvBody>),
    mut respond: SendResponse<Chunk>,
    wakes_worker: bool,
    guard: Option<SlotGuard>,
) -> impl Future<Output = ()> {
    // The place is held until the response was sent.
    let (call, mut admitted) = InFlight::begin(&connection, method);
    admitted.slot = guard.as_ref().map(|SlotGuard(slot)| Arc::clone(slot));
    async move {
        if connection.is_aborted() {
            // The call was not started, so the client may retry it on another connection.
            respond.send_reset(Reason::REFUSED_STREAM);
            return;
        }
        if find(request.headers(), &CONTENT_TYPE).is_none() && !connection.shared.has_routes() {
            Box::pin(skip(request.body_mut())).await;
        }
        let guard = guard.map(|guard| (guard, Box::<str>::from(request.uri().path())));
        let answered = call.watch(&mut admitted);
        // Boxed, so that a stream that lasts long does not keep the memory of this future.
        let (answer, has_woken) =
            wakes_connection(|| Box::pin(connection.answer(admitted, request)));
        let answer = answer.inspect(|_| answered());
        if wakes_worker && has_woken {
            wake_worker().await;
        }
        let answer = match &guard {
            Some((guard, path)) => {
                // The end of an aborted call passes the turn to the next one, which must not begin.
                let answer = async {
                    if connection.is_aborted() {
                        std::future::pending::<()>().await;
                    }
                    answer.await
                };
                Box::pin(async move { guard.run(path, 0, pin!(answer)).await }).left_future()
            }
            None => answer.right_future(),
        };
        let mut sending = unless_ended(&connection, &mut respond, &call, answer)
            .await
            .and_then(|response| send_head(&mut respond, response, &call));
        drop(guard);
        if let Some((pump, deadline)) = &mut sending {
            send(&connection, pump, *deadline, &call).await;
        }
    }
}

/// Reads a request that cannot be a call. An earlier response would close the stream, and `h2` would then
/// ignore the mistakes in its later frames (RFC 9113, section 8.1.1).
async fn skip(body: &mut RecvBody) {
    let end = async {
        while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {}
    };
    let _ = timeout(LINGER, end).await;
}

/// Waits for `answer`. Drops it and ends the call if the client resets the stream, or if the server
/// aborts its calls.
async fn unless_ended<T>(
    connection: &ConnectionContext,
    respond: &mut SendResponse<Chunk>,
    call: &Arc<InFlight>,
    answer: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        answer = answer => return Some(answer),
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return None,
        () = connection.aborted() => {}
    }
    // Sent after the handler was dropped, so that a retry cannot overtake the clean-up of the handler.
    let response = refused(&connection.abort_status()).map(ResponseBody::Router);
    // A refusal has no body.
    drop(send_head(respond, response, call));
    None
}

/// Sends the head of a response. Returns the pump and the deadline of the body, if a body follows.
fn send_head(
    respond: &mut SendResponse<Chunk>,
    response: http::Response<ResponseBody>,
    call: &Arc<InFlight>,
) -> Option<(Pump<Recorded>, Option<Instant>)> {
    let (head, body) = response.into_parts();
    let ends = body.is_end_stream();
    match respond.send_response(http::Response::from_parts(head, ()), ends) {
        Ok(_) if ends => None,
        Ok(stream) => {
            let deadline = body.deadline();
            Some((
                Pump::new(stream, Recorded::new(body, Arc::clone(call))),
                deadline,
            ))
        }
        Err(error) => {
            cannot_send(respond, &error);
            None
        }
    }
}

/// Resets a stream whose response `h2` has rejected.
fn cannot_send(respond: &mut SendResponse<Chunk>, error: &h2::Error) {
    tracing::debug!(?error, "a response cannot be sent");
    respond.send_reset(Reason::INTERNAL_ERROR);
}

/// Sends the body of a response. At the deadline of the call, the handler ends even if the client does not read. A client that still reads,
/// but more slowly than the handler produces messages, receives a status. Otherwise the stream is reset shortly after.
///
/// The stream is also reset if the client does not read and the server has no memory left for unread responses.
async fn send(
    connection: &ConnectionContext,
    pump: &mut Pump<Recorded>,
    deadline: Option<Instant>,
    call: &Arc<InFlight>,
) {
    let mut late: Option<Pin<Box<Sleep>>> = None;
    let mut is_late = false;
    let mut is_passed = false;
    let mut unread = None;
    let mut abort = pin!(connection.aborted());
    let mut is_aborted = false;
    poll_fn(|cx| {
        loop {
            if !is_passed && pump.poll(cx).is_ready() {
                is_passed = true;
                pump.body_mut().end();
            }
            if is_passed && call.poll_sent(cx).is_ready() {
                return Poll::Ready(());
            }
            if unread.is_none() && (is_passed || pump.is_blocked()) {
                connection.has_large_response.store(true, Ordering::Relaxed);
                unread = Some(Box::pin(left_unread(Arc::downgrade(call))));
            }
            if let Some(unread) = &mut unread
                && unread.as_mut().poll(cx).is_ready()
            {
                pump.reset(Reason::ENHANCE_YOUR_CALM);
                return Poll::Ready(());
            }
            if is_passed {
                return Poll::Pending;
            }
            // The body enforces the deadline itself while it is polled.
            if pump.is_blocked()
                && let Some(deadline) = deadline
            {
                let late = late.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
                if late.as_mut().poll(cx).is_ready() {
                    if is_late {
                        pump.reset(Reason::CANCEL);
                        return Poll::Ready(());
                    }
                    is_late = true;
                    late.as_mut().reset(Instant::now() + LINGER);
                    // Ends the handler. The chunk that waits for room contains the rest of a message, so it is still sent before the
                    // status.
                    pump.body_mut().abort(response_not_read());
                    continue;
                }
            }
            if is_aborted || abort.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            is_aborted = true;
            pump.body_mut().end_with_connection();
        }
    })
    .await;
}
