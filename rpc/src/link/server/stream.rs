//! Serves a call on its own stream, and writes responses to streams.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::OptionFuture;

use super::state::{State, deadline};
use crate::{
    call::{Body, Response, Subscribed},
    dispatch::Dispatch,
    link::{
        io::{Link, SendHalf, StreamCode},
        stream::{CallWriter, FrameReader, RecvBody, Side, WriteError, set_priority},
    },
    metadata::Metadata,
    method::MethodDescriptor,
    platform::{Instant, sleep_until, wake_worker},
    server::too_many_trailers,
    status::Status,
    wire::{Extras, FrameType, Header, RequestHead, ResponseHead, WireError},
};

/// Serves the call whose Request frame was read from the stream.
pub(super) async fn serve<L: Link, D: Dispatch>(
    state: Arc<State<L, D>>,
    mut send: L::Send,
    mut reader: FrameReader<L::Recv>,
    header: Header,
    head: Bytes,
) {
    let Some(codec) = header.codec else {
        return;
    };
    let mut extras = Extras::default();
    let active = match RequestHead::decode_with(&head, state.sizes, &mut extras) {
        Ok(_) if header.id.0 == [0; 16] => Err(WireError::RequestId),
        Ok(head) => {
            // Checked first, so that the call itself does not count.
            match state.admit(state.calls.len(), &head, extras.order) {
                Ok((place, in_line)) => state
                    .begin(header.id, place, false)
                    .map(|it| (Ok((it, in_line)), head)),
                // A refused call takes no place from others while its client reads the status.
                Err(status) => Ok((Err(status), head)),
            }
        }
        Err(error) => Err(error),
    };
    let (active, head) = match active {
        Ok(active) => active,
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
    let (active, in_line) = match active {
        Ok(active) => active,
        Err(status) => {
            reader.stop(StreamCode::Done);
            if write_status(&mut writer, &status).await {
                stopped.await;
            }
            return;
        }
    };
    let mut request = match state.method(&head) {
        Ok(method) => state.request(
            (method, deadline(&head)),
            (head, extras.claim),
            codec,
            Body::empty(),
        ),
        Err(error) => {
            writer.reset(StreamCode::Protocol);
            return state.break_protocol(&error);
        }
    };
    reader.is_forwarded = request.method.descriptor().is_none();
    let single = request.method.descriptor().is_some_and(takes_one);
    let accounts = state.calls.peer_calls.accounts().filter(|_| !single);
    let upload = accounts.map(|it| state.uploads.add(&state.link, &state.budget, it));
    reader.upload.clone_from(&upload);
    let evicted = || OptionFuture::from(upload.as_ref().map(|it| it.evicted.wait()));
    request.body = Body::stream(RecvBody::new(reader, Side::Server, codec, single, ()));
    let deadline = request.deadline;
    let subscribed = request
        .method
        .descriptor()
        .filter(|it| it.shape.server_streams())
        .map(|_| Subscribed::default());
    subscribed
        .iter()
        .for_each(|it| request.set_extension(it.clone()));
    // A handler with one request does this when its message has arrived.
    if !single {
        wake_worker().await;
    }
    let call = state.call(request, in_line);
    if header.oneway {
        // The client stops reading immediately. For a one-way call this is no cancellation.
        let _ = call.await;
        return writer.finish();
    }
    let mut late = pin!(sleep_past(deadline));
    let result = select! {
        result = call => result,
        Some(status) = evicted() => Err(status.clone()),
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
                stopped.await;
            },
            () = &mut stopped => {}
            // If the client does not read, the stream of the response is never polled and cannot end at its own deadline.
            () = late => {}
            Some(_) = evicted(), if is_answered => {}
        }
    };
    select! {
        () = sent => {}
        Some(()) = OptionFuture::from(subscribed.as_ref().map(Subscribed::overdue)) => {
            drop(active);
            // The client may not even have the head of the response.
            state.on_lost_responses();
            state.on_cut.notify_one();
        }
    }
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

fn takes_one(method: &'static MethodDescriptor) -> bool {
    !method.shape.client_streams()
}

/// Writes a response and the explicit end of the call, and finishes the stream.
///
/// Returns `false` if that is impossible, because the client has cancelled the call, does not read the response, or is gone. The stream is
/// reset when the writer is dropped.
pub(super) async fn write_response<S: SendHalf>(
    writer: &mut CallWriter<S>,
    response: Response,
) -> bool {
    let Response { metadata, body } = response;
    let codec = writer.codec();
    writer.put(FrameType::Response, Some(codec), false, |out| {
        ResponseHead::encode(&metadata, &Metadata::new(), out);
    });
    if body.is_stream() && writer.flush().await.is_err() {
        return false;
    }
    match writer.write_body(body).await {
        Ok(trailers) if writer.sizes.of_responses().allow(&trailers) => writer.put_end(&trailers),
        Ok(_) => writer.put_status(&too_many_trailers()),
        // A call with a response was accepted.
        Err(WriteError::Status(status)) => writer.put_status(&status.with_accepted()),
        Err(WriteError::Broken(_)) => return false,
    }
    finish(writer).await
}

async fn write_status<S: SendHalf>(writer: &mut CallWriter<S>, status: &Status) -> bool {
    writer.put_status(status);
    finish(writer).await
}

async fn finish<S: SendHalf>(writer: &mut CallWriter<S>) -> bool {
    let is_written = writer.flush().await.is_ok();
    if is_written {
        writer.finish();
    }
    is_written
}
