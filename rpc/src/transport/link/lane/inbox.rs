//! [`Inbox`]: keeps the messages of a stream that arrive on a lane, and [`LaneBody`]: reads them.

use std::{
    collections::HashMap,
    mem,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use bytes::{Bytes, BytesMut};

use crate::{
    call::{Amount, Batch, BodyStream, Intake, Part},
    message::{Codec, Result, SizeLimits, Status},
    platform::lock,
    transport::link::{
        io::RecvHalf,
        limits::LANE_CREDIT_BYTES,
        stream::{FrameReader, RecvBody, Side, wire_status},
        wire::{FrameType, Header, Mark, RequestId, ResponseHead, WireError},
    },
};

/// The streams that arrive on one lane. `R` reads the frames of a stream that has moved.
pub(crate) type Inboxes<R> = HashMap<RequestId, Arc<Inbox<R>>, foldhash::fast::RandomState>;

/// What has arrived of one stream, and was not read yet.
pub(crate) struct Inbox<R> {
    /// The side that reads.
    side: Side,
    pub(crate) codec: Codec,
    state: Mutex<State<R>>,
}

struct State<R> {
    /// Each message follows its length.
    messages: BytesMut,
    credit_bytes: usize,
    end: Option<End>,
    /// The stream with the rest. It can arrive before or after [`End::Moved`].
    rest: Option<Box<R>>,
    /// Charges the messages to the memory of the server.
    intake: Option<Intake>,
    reader: Option<Waker>,
    /// Whether the body was dropped.
    is_abandoned: bool,
}

enum End {
    /// Contains the payload of the StreamEnd frame.
    Complete(Bytes),
    Moved,
    Failed(Status),
}

impl<R> Inbox<R> {
    pub(crate) fn new(side: Side, codec: Codec, intake: Option<Intake>) -> Arc<Self> {
        let state = State {
            messages: BytesMut::new(),
            credit_bytes: LANE_CREDIT_BYTES,
            end: None,
            rest: None,
            intake,
            reader: None,
            is_abandoned: false,
        };
        Arc::new(Self {
            side,
            codec,
            state: Mutex::new(state),
        })
    }

    /// Takes a StreamData or a StreamEnd frame.
    ///
    /// # Errors
    /// The peer has exceeded its credit.
    pub(crate) fn on_frame(&self, header: Header, payload: &[u8]) -> Result<(), WireError> {
        if header.kind == FrameType::StreamEnd {
            if Mark::Aborted.is_in(payload) {
                self.fail(Status::cancelled("the client cancelled the call"));
            } else {
                let is_moved = Mark::Moved.is_in(payload);
                let end = if is_moved {
                    End::Moved
                } else {
                    End::Complete(Bytes::copy_from_slice(payload))
                };
                self.change(|state| _ = state.end.get_or_insert(end));
            }
            return Ok(());
        }
        self.change(|state| {
            let left = state.credit_bytes.checked_sub(payload.len());
            state.credit_bytes = left.ok_or(WireError::Unexpected(
                "StreamData frame beyond the credit of its call",
            ))?;
            if state.end.is_none() && !state.is_abandoned {
                let bytes = state.messages.len() + payload.len();
                let accepted = match &mut state.intake {
                    _ if header.codec != Some(self.codec) => {
                        Err(wire_status(self.side, &WireError::Malformed("codec")))
                    }
                    Some(intake) => intake.reserve(bytes),
                    None => Ok(()),
                };
                match accepted {
                    Ok(()) => state.messages.extend_from_slice(payload),
                    Err(status) => state.end = Some(End::Failed(status)),
                }
            }
            Ok(())
        })
    }

    /// Ends the stream after the messages that have arrived, unless its end or its rest has arrived too.
    pub(crate) fn fail(&self, status: Status) {
        self.change(|state| match state.end {
            None => (state.end, state.rest) = (Some(End::Failed(status)), None),
            Some(End::Moved) if state.rest.is_none() => state.end = Some(End::Failed(status)),
            Some(_) => {}
        });
    }

    /// Returns whether the sender has nothing more to send on the lane or elsewhere.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(
            lock(&self.state).end,
            Some(End::Complete(_) | End::Failed(_))
        )
    }

    pub(crate) fn is_critical(&self) -> bool {
        lock(&self.state)
            .intake
            .as_ref()
            .is_some_and(Intake::is_critical)
    }

    /// Takes the stream to which the messages have moved.
    pub(crate) fn continue_with(&self, rest: R) {
        self.change(|state| state.rest = (!state.is_abandoned).then(|| Box::new(rest)));
    }

    fn change<T>(&self, change: impl FnOnce(&mut State<R>) -> T) -> T {
        let mut state = lock(&self.state);
        let (result, reader) = (change(&mut state), state.reader.take());
        drop(state);
        reader.into_iter().for_each(Waker::wake);
        result
    }
}

/// The body of a request or a response that has begun on a lane.
pub(crate) struct LaneBody<H: RecvHalf> {
    inbox: Arc<Inbox<FrameReader<H>>>,
    sizes: SizeLimits,
    batch: Batch,
    rest: Option<Box<RecvBody<H>>>,
}

impl<H: RecvHalf> LaneBody<H> {
    pub(crate) const fn new(inbox: Arc<Inbox<FrameReader<H>>>, sizes: SizeLimits) -> Self {
        Self {
            inbox,
            sizes,
            batch: Batch::EMPTY,
            rest: None,
        }
    }
}

impl<H: RecvHalf> BodyStream for LaneBody<H> {
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, amount: Amount) -> Poll<Result<Part>> {
        let this = self.get_mut();
        let Inbox { side, codec, state } = &*this.inbox;
        loop {
            if let Some(rest) = &mut this.rest {
                return Pin::new(&mut **rest).poll_part(cx, amount);
            }
            if let Some(messages) = this.batch.split_off(amount) {
                return Poll::Ready(Ok(Part::Messages(messages)));
            }
            let state = &mut *lock(state);
            if !state.messages.is_empty() {
                let messages = mem::take(&mut state.messages).freeze();
                if let Some(intake) = &mut state.intake {
                    intake.deliver_bytes(messages.len())?;
                }
                this.batch =
                    Batch::received(messages).map_err(|error| wire_status(*side, &error.into()))?;
                continue;
            }
            state.intake.iter_mut().for_each(Intake::advance);
            match &state.end {
                Some(End::Complete(head)) => {
                    let head = ResponseHead::decode_within(head, this.sizes)
                        .map_err(|error| wire_status(*side, &error))?;
                    return Poll::Ready(Ok(Part::End(head.trailers)));
                }
                Some(End::Failed(status)) => return Poll::Ready(Err(status.clone())),
                Some(End::Moved) if let Some(mut reader) = state.rest.take() => {
                    (reader.sizes, reader.intake) = (this.sizes, state.intake.take());
                    this.rest = Some(Box::new(RecvBody::new(*reader, *side, *codec, false, ())));
                }
                Some(End::Moved) | None => {
                    state.reader = Some(cx.waker().clone());
                    return Poll::Pending;
                }
            }
        }
    }
}

impl<H: RecvHalf> Drop for LaneBody<H> {
    /// Frees what nobody will read, and stops the stream with the rest.
    fn drop(&mut self) {
        let mut state = lock(&self.inbox.state);
        state.is_abandoned = true;
        let _unread = (
            mem::take(&mut state.messages),
            state.rest.take(),
            state.intake.take(),
        );
    }
}
