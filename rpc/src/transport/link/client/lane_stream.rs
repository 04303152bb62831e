//! The client's half of the streams that begin on a lane: it sends their requests, and reads their responses.

use std::{
    future::pending,
    mem::DropGuard,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use super::{
    calls::Calls,
    connection::Connection,
    state::{LaneOutbox, State},
    stream::{explain_loss, write_request},
};
use crate::{
    call::{Body, Request, Response},
    message::{Priority, Result, SizeLimits},
    platform::spawn,
    transport::link::{
        credit::StreamCredit,
        io::{Link, StreamCode},
        lane::{Inbox, LaneBody, LaneSender, Outbox, Sent, Wake},
        stream::{CallWriter, FrameReader, Side, WriteError, put_frame, set_priority, wire_status},
        wire::{FrameType, Mark, RequestId, ResponseHead},
    },
};

type Sender<L> = LaneSender<Calls<FrameReader<<L as Link>::Recv>>>;

/// Queues the requests that are ready, without waking the pump. Returns the task that sends the others, if there are any.
pub(super) fn send_requests<L: Link>(
    state: &Arc<State<L>>,
    mut sender: Sender<L>,
    request: Request,
    cx: &mut Context<'_>,
) -> Option<AbortOnDropHandle<()>> {
    let Request {
        mut body,
        priority,
        sizes,
        ..
    } = request;
    let sent = match sender.poll_queue(cx, &mut body) {
        Poll::Ready(Some(Sent::All)) => {
            sender.put_end(Wake::Never, |_| {});
            return None;
        }
        Poll::Ready(sent) => sent,
        Poll::Pending => None,
    };
    let state = Arc::clone(state);
    Some(AbortOnDropHandle::new(spawn(async move {
        let sent = match sent {
            Some(sent) => sent,
            None => sender.send(&mut body).await,
        };
        match sent {
            Sent::All => sender.put_end(Wake::Now, |_| {}),
            // A request cannot carry an error. Generated clients return the error of the request stream to their caller.
            Sent::Failed(_) => sender.put_mark(Mark::Aborted),
            Sent::Outgrown => Box::pin(send_rest(&state, &sender, body, priority, sizes)).await,
        }
    })))
}

/// Sends the requests that have outgrown the lane. Keeps their stream and their credit until the task is aborted with its call.
async fn send_rest<L: Link>(
    state: &State<L>,
    sender: &Sender<L>,
    body: Body,
    priority: Priority,
    sizes: SizeLimits,
) {
    sender.put_mark(Mark::Moved);
    // Without a stream the connection has ended, and so will the call.
    let Ok((mut send, _recv)) = state.link.open_bi().await else {
        return;
    };
    set_priority(&mut send, priority);
    let mut writer = CallWriter::new(send, sender.id, sender.codec, state.budget.clone());
    (writer.sizes, writer.credit) = (sizes, Some(StreamCredit::new(&state.credit, sender.id)));
    writer.put(FrameType::StreamEnd, |out| Mark::Moved.put(out));
    let mut stopped = pin!(writer.stopped());
    tokio::select! {
        biased;
        written = write_request(&mut writer, body) => match written {
            Ok(()) => pending().await,
            Err(WriteError::Broken(_)) => {}
            // The reset can discard the first frame of the stream, and the handler would then wait for ever.
            Err(WriteError::Status(_)) => return sender.put_mark(Mark::Aborted),
        },
        () = &mut stopped => {}
    }
    writer.reset(StreamCode::Done);
}

/// Returns the response whose messages arrive in `inbox`. Its body keeps `guards`, and cancels the call if it is dropped before the end.
pub(super) fn response<L: Link>(
    connection: Connection<L>,
    (outbox, id): (Arc<LaneOutbox<L>>, RequestId),
    (inbox, head): (Arc<Inbox<FrameReader<L::Recv>>>, Bytes),
    sizes: SizeLimits,
    guards: impl Send + 'static,
) -> Result<Response> {
    let open = DropGuard::new(outbox, move |outbox| close(&outbox, id));
    let head = ResponseHead::decode_within(&head, sizes)
        .map_err(|error| wire_status(Side::Client, &error))?;
    // In this order, the call is cancelled before another one can take its place.
    let body = explain_loss(
        Body::stream(LaneBody::new(inbox, sizes)),
        connection,
        (open, guards),
    );
    Ok(Response {
        metadata: head.metadata,
        body,
    })
}

/// Removes the inbox of a call, and cancels the call unless its responses have ended.
pub(super) fn close<R>(outbox: &Outbox<Calls<R>>, id: RequestId) {
    let inbox = outbox.calls(|calls| calls.inboxes.get(&id).cloned());
    // The cancellation comes first, because a retired lane ends as soon as it has no calls.
    if inbox.is_some_and(|inbox| !inbox.has_ended()) {
        outbox.put(Wake::Now, |out| {
            put_frame(out, FrameType::Error, None, id, |_| {})
        });
    }
    drop(outbox.calls(|calls| calls.inboxes.remove(&id)));
    if outbox.is_retired() {
        outbox.wake();
    }
}
