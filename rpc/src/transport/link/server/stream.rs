//! Serves a call on its own stream, and writes responses to streams.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::future::OptionFuture;

use super::state::{LaneOutbox, State, deadline};
use crate::{
    call::{Body, Dispatch, Response, Subscribed, observe},
    message::{Metadata, Status},
    platform::{Instant, sleep_until, until, wake_worker},
    server::too_many_trailers,
    transport::link::{
        io::{Link, SendHalf, StreamCode},
        lane::Wake,
        stream::{CallWriter, FrameReader, RecvBody, Side, WriteError, put_frame, set_priority},
        wire::{
            FrameType, Header, Mark, RequestHead, RequestId, ResponseHead, StatusHead, WireError,
        },
    },
};

/// Serves the call whose Request frame was read from the stream. `has_answered` is set when only the acknowledgement is missing.
pub(super) async fn serve<L: Link, D: Dispatch>(
    state: Arc<State<L, D>>,
    mut send: L::Send,
    mut reader: FrameReader<L::Recv>,
    (header, head): (Header, Bytes),
    has_answered: &AtomicBool,
) {
    let Some(codec) = header.codec else {
        return;
    };
    let begun = RequestHead::decode_within(&head, state.sizes).and_then(|head| {
        if header.id.0 == [0; 16] {
            return Err(WireError::RequestId);
        }
        let method = state.method(&head)?;
        // Checked first, so that the call itself does not count.
        let active = match state.admit(state.calls.len(), (&method, &head), 0) {
            Ok(admitted) => Ok((state.begin(header.id, admitted.call.rank, false)?, admitted)),
            // A refused call takes no place from others while its client reads the status.
            Err(status) => Err(status),
        };
        Ok((active, method, head))
    });
    let (active, method, head) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            send.reset(StreamCode::Protocol);
            return state.break_protocol(&error);
        }
    };
    set_priority(&mut send, head.priority);
    // Resolves when the client cancels the call, or when it has acknowledged the complete response.
    let stopped = send.stopped();
    tokio::pin!(stopped);
    let mut writer = CallWriter::new(send, header.id, codec, state.budget.clone());
    writer.sizes = state.sizes;
    let (active, mut admitted) = match active {
        Ok(active) => active,
        Err(status) => {
            reader.stop(StreamCode::Done);
            if write_status(&mut writer, &status).await {
                stopped.await;
            }
            return;
        }
    };
    let target = (method.clone(), deadline(&head));
    let mut request = state.request(target, head, codec, Body::empty());
    let mut intake = admitted.call.memory.intake(request.method.descriptor());
    admitted.call.memory.keep(&mut intake);
    let shape = request.method.descriptor().map(|it| it.shape);
    let single = shape.is_some_and(|it| !it.client_streams());
    let upload = state.add_upload(admitted.call.is_critical);
    (reader.intake, reader.upload) = (Some(intake), Some(Arc::clone(&upload)));
    let evicted = || upload.evicted.wait();
    request.body = Body::stream(RecvBody::new(reader, Side::Server, codec, single, ()));
    let deadline = request.deadline;
    let subscribed = shape
        .filter(|it| it.server_streams())
        .map(|_| Subscribed::default());
    if subscribed.is_some() {
        request
            .state
            .rare_mut()
            .streams
            .subscribed
            .clone_from(&subscribed);
    }
    // A handler with one request does this when its message has arrived.
    if !single {
        wake_worker().await;
    }
    let call = state.call(request, admitted);
    if header.oneway {
        // The client stops reading immediately. For a one-way call this is no cancellation.
        select! {
            _ = call => {}
            status = evicted() => observe::oneway_dropped(method.path(), status),
        }
        return writer.finish();
    }
    let mut late = pin!(sleep_past(deadline));
    let result = select! {
        result = call => result,
        status = evicted() => Err(status.clone()),
        // The client cancelled the call. This drops the handler.
        () = &mut stopped => return,
        () = &mut late => return,
    };
    let is_answered = result.is_ok();
    let response = async {
        match result {
            Ok(response) => write_response(&mut writer, response).await,
            Err(status) => write_status(&mut writer, &status).await,
        }
    };
    let sent = async {
        select! {
            is_written = response => if is_written {
                has_answered.store(true, Relaxed);
                stopped.await;
            },
            () = &mut stopped => {}
            // If the client does not read, the stream of the response is never polled and cannot end at its own deadline.
            () = late => {}
            _ = evicted(), if is_answered => {}
        }
    };
    unless_overdue(&state, subscribed.as_ref(), sent, || drop(active)).await;
}

/// Sends a response, unless its subscriber holds up the shutdown.
pub(super) async fn unless_overdue<L: Link, D: Dispatch>(
    state: &State<L, D>,
    subscribed: Option<&Subscribed>,
    sent: impl Future<Output = ()>,
    end_call: impl FnOnce(),
) {
    select! {
        () = sent => {}
        Some(()) = OptionFuture::from(subscribed.map(Subscribed::overdue)) => {
            end_call();
            // The client may not even have the head of the response.
            state.on_lost_responses();
            state.on_cut.notify_one();
        }
    }
}

/// Passes the stream to which the requests of a call have moved to the reader of these requests.
pub(super) async fn serve_moved<L: Link, D: Dispatch>(
    state: Arc<State<L, D>>,
    mut send: L::Send,
    mut reader: FrameReader<L::Recv>,
    id: RequestId,
) {
    // The client keeps the stream until its call has ended.
    let mut stopped = pin!(send.stopped());
    // The stream can overtake the beginning of its call.
    let begun = until(&state.on_inbox, || {
        let lanes = state.lanes();
        let inbox_of = |lane: &Arc<LaneOutbox<L>>| {
            let inbox = lane.calls(|inboxes| inboxes.get(&id).cloned())?;
            Some((inbox, Arc::clone(lane)))
        };
        let found = lanes.iter().find_map(inbox_of);
        // After a drain, the call never begins. Its client learns that only from the end of the connection, which waits for this stream.
        let is_too_late = state.is_draining() && lanes.iter().all(|lane| lane.is_closed());
        (found.is_some() || is_too_late).then_some(found)
    });
    let begun = select! {
        begun = begun => begun,
        () = &mut stopped => None,
    };
    let Some((inbox, lane)) = begun else {
        return;
    };
    let upload = state.add_upload(inbox.is_critical());
    reader.allow_data();
    reader.upload = Some(Arc::clone(&upload));
    inbox.continue_with(reader);
    drop(inbox);
    select! {
        () = stopped => {}
        () = upload.ended() => {}
        status = upload.evicted.wait() => {
            state.calls.cancel(id);
            lane.put(Wake::Now, |out| put_status(out, id, status));
        }
    }
}

pub(super) fn put_status(out: &mut BytesMut, id: RequestId, status: &Status) {
    put_frame(out, FrameType::Error, None, id, |out| {
        StatusHead::encode(status, out);
    });
}

/// Sleeps until [`STATUS_TIMEOUT`] after the deadline, or forever without a deadline.
pub(super) async fn sleep_past(deadline: Option<Instant>) {
    match deadline.and_then(|deadline| deadline.checked_add(STATUS_TIMEOUT)) {
        Some(end) => sleep_until(end).await,
        None => std::future::pending().await,
    }
}

/// Maximum time after the deadline of a call for sending its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Writes a response and the explicit end of the call, and finishes the stream.
///
/// Returns `false` if that is impossible, because the client has cancelled the call, does not read the response, or is gone. The stream is
/// reset when the writer is dropped.
async fn write_response<S: SendHalf>(writer: &mut CallWriter<S>, response: Response) -> bool {
    let Response { metadata, body } = response;
    writer.put(FrameType::Response, |out| {
        ResponseHead::encode(&metadata, &Metadata::new(), out);
    });
    write_body(writer, body).await
}

/// Same as [`write_response`], after the first frame of the stream.
pub(super) async fn write_body<S: SendHalf>(writer: &mut CallWriter<S>, body: Body) -> bool {
    let status = match writer.write_body(body).await {
        Ok(trailers) if writer.sizes.of_responses().allow(&trailers) => {
            writer.put_end(&trailers);
            return finish(writer).await;
        }
        Ok(_) => too_many_trailers(),
        // A call with a response was accepted.
        Err(WriteError::Status(status)) => status.with_accepted(),
        Err(WriteError::Broken(_)) => return false,
    };
    write_status(writer, &status).await
}

/// Writes the result of a call on a lane to a stream of its own, which must begin with a Response.
pub(super) async fn write_late<S: SendHalf>(
    writer: &mut CallWriter<S>,
    result: Result<Response, Status>,
) -> bool {
    match result {
        Ok(response) => write_response(writer, response).await,
        Err(status) => {
            writer.put(FrameType::Response, |out| Mark::Fails.put(out));
            write_status(writer, &status.with_accepted()).await
        }
    }
}

async fn write_status<S: SendHalf>(writer: &mut CallWriter<S>, status: &Status) -> bool {
    writer.put_status(status).await.is_ok() && finish(writer).await
}

async fn finish<S: SendHalf>(writer: &mut CallWriter<S>) -> bool {
    let is_written = writer.flush().await.is_ok();
    if is_written {
        writer.finish();
    }
    is_written
}
