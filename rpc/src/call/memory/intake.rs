//! [`CallMemory`] and [`Intake`]: the memory of a call and of its encoded messages.

use std::{
    mem,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use bytes::Bytes;

use super::{
    assembly::{ASSEMBLED_BYTES, Held, Kind, Place},
    charge::{Charge, guarded_bytes},
    outflow::MethodSlot,
    room::Room,
    total::Allowance,
};
use crate::{
    message::{MethodDescriptor, Result, Status, limits::BATCH_BYTES},
    platform::lock,
};

/// The memory that a call holds until it ends.
#[derive(Debug)]
pub(crate) struct CallMemory {
    charge: Charge,
    /// Receives the charges of an [`Intake`], whose body is dropped when its last message was read.
    kept: Option<Kept>,
}

/// The charges come first, so that their memory is free when the next request begins.
type Kept = Arc<Mutex<(Vec<Arc<Charge>>, Option<Held>)>>;

impl CallMemory {
    /// Charges a new call, with the bytes of the metadata and the message that have arrived with it.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED`, not accepted, if the caller has no room.
    #[inline]
    pub(crate) fn new(charge: Charge, arrived_bytes: usize) -> Result<Self> {
        let mut this = Self { charge, kept: None };
        this.add(CALL_BYTES + arrived_bytes).map(|()| this)
    }

    /// Charges a message that has arrived before the call has begun.
    ///
    /// # Errors
    /// Same as [`new`](Self::new).
    #[inline]
    pub(crate) fn add(&mut self, bytes: usize) -> Result<()> {
        self.charge
            .set_message(self.charge.bytes() + bytes)
            .map_err(Status::with_not_accepted)
    }

    /// Charges further calls that share this memory.
    ///
    /// # Errors
    /// Same as [`new`](Self::new).
    pub(crate) fn add_calls(&mut self, calls: usize) -> Result<()> {
        self.add(calls * CALL_BYTES)
    }

    /// Returns the meter for the requests of this method. Pass it to [`keep`](Self::keep) before the handler reads them.
    #[inline]
    pub(crate) fn intake(&self, method: Option<&MethodDescriptor>) -> Intake {
        let messages = match method {
            Some(method) if method.shape.client_streams() => Messages::Stream,
            Some(method) if method.oneway => Messages::Single(Kind::Oneway),
            Some(_) => Messages::Single(Kind::Answered),
            None => Messages::Unknown,
        };
        Intake::new(self.charge.sibling(), messages)
    }

    pub(crate) const fn allowance(&self) -> &Arc<Allowance> {
        self.charge.allowance()
    }

    /// Returns what the handler must wait for. A critical call never waits.
    #[inline]
    pub(crate) fn room_for_response(&self, method: MethodSlot) -> Option<Box<Room>> {
        if self.charge.is_critical() {
            return None;
        }
        self.allowance().room_for_response(method)
    }

    /// Returns what a handler that has begun without room must wait for.
    #[inline]
    pub(crate) fn pause(&self, method: MethodSlot) -> Option<Box<Room>> {
        (!self.charge.is_critical())
            .then(|| self.allowance().pause(method))
            .flatten()
    }

    /// Lets a request that its handler may still use count until the call ends.
    pub(crate) fn keep(&mut self, intake: &mut Intake) {
        intake.place = (!self.charge.is_critical()).then(Place::default);
        if intake.messages != Messages::Stream {
            intake.kept = Some(Arc::clone(self.kept.get_or_insert_default()));
        }
    }
}

/// Charges the messages of one body while they arrive, and while their reader uses them.
#[derive(Debug)]
pub(crate) struct Intake {
    /// Covers `delivered_bytes`, and the message that is arriving.
    charge: Charge,
    delivered_bytes: usize,
    messages: Messages,
    /// The charge of the largest message that was forwarded. The message shares it.
    largest: Option<Arc<Charge>>,
    kept: Option<Kept>,
    /// The place of the message that is arriving. `None` while the reader must not wait.
    place: Option<Place>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Messages {
    /// The message counts until the call ends.
    Single(Kind),
    /// A message counts until the reader asks for the next one.
    Stream,
    /// A relay or a service of tonic reads ahead, so the next read says nothing about the last message. The largest message counts until
    /// the call ends. The other large ones count until they are dropped, because they may wait in the queue of another connection.
    Unknown,
}

impl Intake {
    #[inline]
    const fn new(charge: Charge, messages: Messages) -> Self {
        Self {
            charge,
            delivered_bytes: 0,
            messages,
            largest: None,
            kept: None,
            place: None,
        }
    }

    /// Returns the meter for the responses of a peer that also calls this server.
    pub(crate) fn of_responses(charge: Charge) -> Self {
        let mut this = Self::new(charge, Messages::Stream);
        this.place = Some(Place::None);
        this
    }

    pub(crate) const fn is_critical(&self) -> bool {
        self.charge.is_critical()
    }

    /// Completes when more of a message of `total_bytes` may be read from the transport.
    #[inline]
    pub(crate) fn poll_place(&mut self, cx: &mut Context<'_>, total_bytes: usize) -> Poll<()> {
        let allowance = self.charge.allowance();
        if total_bytes <= ASSEMBLED_BYTES
            || matches!(self.place, Some(Place::None))
                && allowance.assembly().is_relaxed(allowance.used_bytes())
        {
            return Poll::Ready(());
        }
        self.poll_place_ahead(cx, total_bytes)
    }

    /// Completes when the sender may be told to send a message of `total_bytes`.
    pub(crate) fn poll_place_ahead(
        &mut self,
        cx: &mut Context<'_>,
        total_bytes: usize,
    ) -> Poll<()> {
        match &mut self.place {
            Some(place) if total_bytes > ASSEMBLED_BYTES => {
                let kind = match self.messages {
                    Messages::Single(kind) => Some(kind),
                    Messages::Stream | Messages::Unknown => None,
                };
                let allowance = self.charge.allowance();
                place.poll(cx, allowance.assembly(), || {
                    let allowance = Arc::clone(allowance);
                    Box::pin(async move {
                        allowance
                            .assembly()
                            .enter(total_bytes, kind, || allowance.free_bytes())
                            .await
                    })
                })
            }
            _ => Poll::Ready(()),
        }
    }

    /// Sets the memory of the message that is arriving. Call this method before the memory is allocated.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the caller has no room.
    #[inline]
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<()> {
        self.charge
            .set_message(self.delivered_bytes.saturating_add(bytes))
    }

    /// Charges a complete message, or a batch, in place of the memory that was reserved for it.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the caller has no room.
    #[inline]
    pub(crate) fn deliver(&mut self, message: Bytes) -> Result<Bytes> {
        if let Some(place) = &mut self.place {
            if message.len() > ASSEMBLED_BYTES {
                let assembly = self.charge.allowance().assembly();
                assembly.on_arrived();
                if let (Messages::Single(_), Some(kept)) = (self.messages, &self.kept) {
                    lock(kept).1 = Some(Held::new(assembly, message.len()));
                }
            }
            *place = Place::None;
        }
        if self.messages == Messages::Unknown && message.len() > BATCH_BYTES {
            return self.forward(message);
        }
        self.deliver_bytes(message.len()).map(|()| message)
    }

    /// Same as [`deliver`](Self::deliver), for a batch of small messages.
    #[inline]
    pub(crate) fn deliver_bytes(&mut self, bytes: usize) -> Result<()> {
        self.delivered_bytes = match self.messages {
            Messages::Stream => bytes,
            Messages::Single(_) | Messages::Unknown => bytes.max(self.delivered_bytes),
        };
        self.reserve(0)
    }

    /// Records that the reader asks for the next message.
    #[inline]
    pub(crate) fn advance(&mut self) {
        if self.messages == Messages::Stream {
            let delivered_bytes = mem::take(&mut self.delivered_bytes);
            self.charge
                .shrink_to(self.charge.bytes().saturating_sub(delivered_bytes));
        }
    }

    fn forward(&mut self, message: Bytes) -> Result<Bytes> {
        // The small messages before this one are no longer the largest.
        self.delivered_bytes = 0;
        self.reserve(message.len())?;
        let charge = self.take_charge();
        let largest = self.largest.as_ref();
        if largest.is_none_or(|largest| largest.bytes() < charge.bytes()) {
            self.largest = Some(Arc::clone(&charge));
        }
        Ok(guarded_bytes(message, charge))
    }

    fn take_charge(&mut self) -> Arc<Charge> {
        let empty = self.charge.sibling();
        Arc::new(mem::replace(&mut self.charge, empty))
    }
}

impl Drop for Intake {
    #[inline]
    fn drop(&mut self) {
        if let Some(kept) = self.kept.take() {
            self.charge.shrink_to(self.delivered_bytes);
            let delivered = self.take_charge();
            lock(&kept)
                .0
                .extend(self.largest.take().into_iter().chain([delivered]));
        }
    }
}

/// Memory of a call apart from its metadata and its messages: its task, its stream, and the small values that a message decodes to.
const CALL_BYTES: usize = 4 * 1024;
