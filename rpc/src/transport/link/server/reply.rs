//! [`Reply`]: answers a call that has arrived on a lane.

use std::{
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
};

use bytes::{Bytes, BytesMut};
use futures_util::future::Abortable;

use super::{
    state::{ActiveCall, LaneOutbox},
    stream::{put_status, sleep_past, unless_overdue, write_body, write_late},
};
use crate::{
    call::{Body, Dispatch, Response, Subscribed},
    message::{Codec, Metadata, Priority, Result, SizeLimits, Status, limits::MAX_HEAD_BYTES},
    platform::{Instant, spawn},
    server::{Execution, too_many_trailers},
    transport::link::{
        io::Link,
        lane::{LaneSender, Sent, Wake},
        limits::HEAD_ROOM_BYTES,
        stream::{CallWriter, put_frame, set_priority},
        wire::{self, Confirmation, FrameType, Mark, RequestId, ResponseHead, StatusHead},
    },
};

/// The way back to the client, for a call that does not end on the task of its lane.
pub(super) struct Reply<L: Link, D: Dispatch> {
    pub(super) active: ActiveCall<L, D>,
    pub(super) outbox: Arc<LaneOutbox<L>>,
    pub(super) codec: Codec,
    pub(super) priority: Priority,
    pub(super) deadline: Option<Instant>,
    pub(super) form: Form,
    /// Whether the lane has an inbox for the requests.
    pub(super) is_upload: bool,
    /// Whether the call is one of several one-way calls, whose task wakes the pump.
    pub(super) is_in_turn: bool,
}

/// What the client takes on its lane as the answer to a call that has succeeded.
pub(super) enum Form {
    Nothing,
    /// A Response frame with one message.
    Response,
    /// That, or the confirmation of the one-way call with this number.
    Confirmation(u64),
    /// That, or the beginning of a stream.
    Stream(Option<Subscribed>),
}

/// The part of an answer that takes a stream of its own.
enum Late {
    Whole(Result<Response>),
    Rest(Body),
}

impl<L: Link, D: Dispatch> Reply<L, D> {
    /// Runs a new call. A cancellation ends the call only after its first poll, as it would on the task of the lane.
    pub(super) async fn run(&self, mut call: Pin<&mut impl Future<Output = ()>>) {
        if poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx)))
            .await
            .is_ready()
        {
            return;
        }
        // The call has registered this task, and needs no further poll until the task is woken.
        let mut is_woken = false;
        let rest = poll_fn(|cx| {
            if mem::replace(&mut is_woken, true) {
                call.as_mut().poll(cx)
            } else {
                Poll::Pending
            }
        });
        let _ = Abortable::new(rest, self.active.on_wait()).await;
    }

    /// Continues a call that has begun on the task of the lane.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        self,
        rest: impl FnOnce(Self) -> F,
    ) {
        let cancelled = self.active.on_wait();
        spawn(Abortable::new(rest(self), cancelled));
    }

    pub(super) async fn send(&self, call: Execution) {
        self.answer(call.await).await;
    }

    /// The futures of the rare cases are boxed, so that those of small calls stay small.
    pub(super) async fn answer(&self, mut result: Result<Response>) {
        match (&self.form, &result) {
            (Form::Nothing, _) => return,
            (Form::Confirmation(number), Ok(response))
                if response.metadata.is_empty() && response.body.is_blank() =>
            {
                return self.confirm(*number);
            }
            _ => {}
        }
        if self.outbox.is_full() && !self.outbox.is_closed() {
            let bytes = size_bytes(&result);
            let room = self
                .active
                .state
                .budget
                .unless_unread(bytes, self.outbox.room());
            result = Box::pin(room).await.and(result);
        }
        let mut large = None;
        self.outbox.put(self.wake_for(&result), |out| {
            large = put_result(
                out,
                self.active.id(),
                self.codec,
                self.active.state.sizes,
                result,
            );
            if large.is_none() {
                self.active.free_place();
            }
        });
        match (large, &self.form) {
            (None, _) => {}
            (Some(Ok(response)), Form::Stream(subscribed)) if self.may_begin_on_lane(&response) => {
                Box::pin(self.send_stream(response, subscribed.as_ref())).await;
            }
            (Some(large), _) => Box::pin(self.send_late(Late::Whole(large))).await,
        }
    }

    fn wake_for(&self, result: &Result<Response>) -> Wake {
        match result {
            Ok(response) if response.body.is_stream() => Wake::Never,
            _ => self.wake(),
        }
    }

    fn wake(&self) -> Wake {
        if self.is_in_turn {
            Wake::Never
        } else if self.active.state.calls.estimate() > 1 {
            // The responses of the other calls can share the write.
            Wake::Last
        } else {
            Wake::Now
        }
    }

    /// Adds a one-way call to the confirmation that is queued, or queues a new one.
    fn confirm(&self, number: u64) {
        self.outbox.put_or_amend(self.wake(), |out, queued| {
            self.active.free_place();
            if let Some(at) = queued
                && let Ok(Confirmation(numbers)) = Confirmation::decode(&out[at..])
                && numbers.end == number
            {
                Confirmation(numbers.start..number + 1).encode(&mut out[at..]);
                return at;
            }
            put_frame(out, FrameType::Pong, None, Confirmation::ID, |out| {
                Confirmation(number..number + 1).encode(out)
            });
            out.len() - Confirmation::BYTES
        });
    }

    fn may_begin_on_lane(&self, response: &Response) -> bool {
        response.body.is_stream() && fits_lane(response.metadata.size_bytes())
    }

    /// Sends a stream of responses, on the lane as far as its credit allows.
    async fn send_stream(&self, response: Response, subscribed: Option<&Subscribed>) {
        let (Response { metadata, mut body }, state) = (response, &self.active.state);
        let mut sender = LaneSender::new(&self.outbox, self.active.id(), self.codec);
        let head = |out: &mut BytesMut| {
            ResponseHead::encode(&metadata, &Metadata::new(), out);
            Mark::Continues.put(out);
        };
        self.outbox.put(Wake::Never, |out| {
            put_frame(
                out,
                FrameType::Response,
                Some(self.codec),
                sender.id,
                |out| wire::put_call(out, head, &[]),
            );
        });
        let sent = select! {
            sent = sender.send(&mut body) => sent,
            // A layer may have made a stream that ignores the deadline.
            () = sleep_past(self.deadline) => Sent::Failed(Status::deadline_exceeded("the stream of responses has passed its deadline")),
        };
        let status = match sent {
            Sent::All => match body.take_trailers() {
                trailers if !state.sizes.of_responses().allow(&trailers) => {
                    Some(too_many_trailers())
                }
                trailers if fits_lane(trailers.size_bytes()) => {
                    drop(body);
                    return sender.put_end(self.wake(), |out| {
                        ResponseHead::encode(&Metadata::new(), &trailers, out);
                        self.active.free_place();
                    });
                }
                trailers => {
                    body = body.with_trailers(trailers);
                    None
                }
            },
            // A call with a response was accepted.
            Sent::Failed(status) => Some(status.with_accepted()),
            Sent::Outgrown => None,
        };
        match status {
            Some(status) if exceeds_lane(&status, state.sizes) => body = Body::failed(status),
            Some(status) => return self.fail(&status),
            None => {}
        }
        sender.put_mark(Mark::Moved);
        Box::pin(unless_overdue(
            state,
            subscribed,
            self.send_late(Late::Rest(body)),
            || self.active.end(),
        ))
        .await;
    }

    /// Sends what does not fit the lane on a one-way stream.
    async fn send_late(&self, late: Late) {
        let state = &self.active.state;
        let bytes = match &late {
            Late::Whole(result) => size_bytes(result),
            Late::Rest(_) => usize::MAX,
        };
        let mut send = match state
            .budget
            .unless_unread(bytes, state.link.open_uni())
            .await
        {
            Ok(Ok(send)) => send,
            Ok(Err(_)) => return,
            Err(status) => return self.fail(&status),
        };
        set_priority(&mut send, self.priority);
        let mut writer = CallWriter::new(send, self.active.id(), self.codec, state.budget.clone());
        writer.sizes = state.sizes;
        // Resolves when the client cancels the call, or when it has acknowledged the complete response.
        let mut stopped = pin!(writer.stopped());
        let written = async {
            match late {
                Late::Whole(result) => write_late(&mut writer, result).await,
                Late::Rest(body) => {
                    writer.put(FrameType::StreamEnd, |out| Mark::Moved.put(out));
                    write_body(&mut writer, body).await
                }
            }
        };
        let status = tokio::select! {
            biased;
            is_written = written => if is_written {
                return stopped.await;
            } else {
                None
            },
            () = &mut stopped => None,
            () = sleep_past(self.deadline) => Some(Status::deadline_exceeded("the response was not read to its end before the deadline")),
        };
        // The reset can discard the first frame of the stream, and the client would then wait for ever.
        if let Some(status) = status.or_else(|| writer.discarded.clone()) {
            self.fail(&status);
        }
    }

    fn fail(&self, status: &Status) {
        self.outbox
            .put(Wake::Now, |out| put_status(out, self.active.id(), status));
    }
}

impl<L: Link, D: Dispatch> Drop for Reply<L, D> {
    /// The handler may have passed its requests to another task, which must learn of the end of the call.
    #[inline]
    fn drop(&mut self) {
        if self.is_upload
            && let Some(inbox) = self
                .outbox
                .calls(|inboxes| inboxes.remove(&self.active.id()))
            && !inbox.has_ended()
        {
            inbox.fail(Status::cancelled("the call has ended before its requests"));
        }
    }
}

/// Appends the result of a call. Returns the result instead if it does not fit into one frame.
pub(super) fn put_result(
    out: &mut BytesMut,
    id: RequestId,
    codec: Codec,
    sizes: SizeLimits,
    result: Result<Response>,
) -> Option<Result<Response>> {
    let mut response = match result {
        Ok(response) => response,
        Err(status) if exceeds_lane(&status, sizes) => {
            return Some(Err(status));
        }
        Err(status) => {
            put_status(out, id, &status);
            return None;
        }
    };
    let trailers = response.body.take_trailers();
    let Some(message) = response.body.as_one() else {
        response.body = response.body.with_trailers(trailers);
        return Some(Ok(response));
    };
    if !sizes.of_responses().allow(&trailers) {
        put_status(out, id, &too_many_trailers());
        return None;
    }
    if !fits_lane(response.metadata.size_bytes() + trailers.size_bytes() + message.len()) {
        response.body = response.body.with_trailers(trailers);
        return Some(Ok(response));
    }
    let head = |out: &mut BytesMut| ResponseHead::encode(&response.metadata, &trailers, out);
    put_frame(out, FrameType::Response, Some(codec), id, |out| {
        wire::put_call(out, head, message);
    });
    None
}

const fn fits_lane(content_bytes: usize) -> bool {
    HEAD_ROOM_BYTES + content_bytes <= MAX_HEAD_BYTES
}

/// Returns whether a status has long details or needs the raised limits, for which only a stream has room.
fn exceeds_lane(status: &Status, sizes: SizeLimits) -> bool {
    StatusHead::has_long_details(status, sizes)
        || sizes.metadata_bytes() > SizeLimits::new().metadata_bytes()
            && !StatusHead::is_small(status)
}

/// Returns the size of a response with one message. Streams produce their messages only when there is room for them.
fn size_bytes(result: &Result<Response>) -> usize {
    result
        .as_ref()
        .ok()
        .and_then(|it| it.body.as_one())
        .map_or(0, Bytes::len)
}
