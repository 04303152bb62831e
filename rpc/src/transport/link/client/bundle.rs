//! [`BundleFrame`]: the Request frame of one-way calls, while further ones may join it.

use std::sync::Arc;

use super::state::LaneOutbox;
use crate::{
    call::oneway::OpenFrame,
    transport::link::{
        io::Link,
        lane::{NotQueued, Wake},
        wire::{Header, limits::HEADER_BYTES},
    },
};

pub(super) struct BundleFrame<L: Link> {
    pub(super) outbox: Arc<LaneOutbox<L>>,
    /// The [round](crate::transport::link::lane::Outbox::round) of the queue in which the frame was put, and its position there.
    pub(super) place: (u64, usize),
}

impl<L: Link> OpenFrame for BundleFrame<L> {
    fn append(&self, prefixed: &[u8]) -> bool {
        let (round, at) = self.place;
        let appended = self.outbox.try_put(|out, _| {
            let queued = out.get(at..).filter(|_| self.outbox.round() == round);
            let header = queued.and_then(|it| Header::decode(it.first_chunk()?).ok());
            let is_last = |header: &Header| at + HEADER_BYTES + header.payload_bytes == out.len();
            let mut header = header.filter(is_last).ok_or(NotQueued::Closed)?;
            header.payload_bytes += prefixed.len();
            out[at..at + HEADER_BYTES].copy_from_slice(&header.encode());
            out.extend_from_slice(prefixed);
            // The first call has woken the pump.
            Ok((Wake::Never, ()))
        });
        appended.is_ok()
    }
}
