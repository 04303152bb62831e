//! [`Responses`]: the response stream of a call on the client, with its deadline and its cancellation.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll, ready},
};

use super::{options::ResponseMetadata, outgoing::Progress, pending::PendingCall};
use crate::{
    call::{Amount, Batch, Body, BodyStream, Expiry, Part},
    message::Result,
};

/// The response stream of a call. The stream ends early when the deadline passes, the parent call is cancelled, or the request stream
/// fails.
pub(super) struct Responses {
    /// The call, until the server has answered it.
    pub(super) pending: Option<PendingCall>,
    pub(super) body: Body,
    /// Messages that arrived together but were not yet returned. Used only for calls with a deadline, where each message is checked on its
    /// own.
    pub(super) batch: Batch,
    pub(super) expiry: Expiry,
    pub(super) progress: Option<Arc<Progress>>,
    pub(super) capture: Option<ResponseMetadata>,
}

impl BodyStream for Responses {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let part = ready!(self.poll_watched(cx, amount));
        match (&part, &self.capture) {
            (Ok(Part::End(trailers)), Some(capture)) => capture.set_trailers(trailers.clone()),
            (Err(status), Some(capture)) => capture.set_trailers(status.metadata().clone()),
            _ => {}
        }
        Poll::Ready(part)
    }
}

impl Responses {
    fn poll_watched(&mut self, cx: &mut TaskContext<'_>, amount: Amount) -> Poll<Result<Part>> {
        // The timer is checked before the body: a stream that is always ready would otherwise never reach `expiry.poll`.
        if let Some(status) = self.expiry.check() {
            return Poll::Ready(Err(status));
        }
        let polled = self.poll_body(cx, amount);
        // The failure of the requests is checked after the body, because the in-memory transport polls the requests while the body is
        // polled. The body may already report the resulting cancellation. The error of the request stream replaces that less specific
        // status.
        if let Some(progress) = &self.progress
            && !matches!(polled, Poll::Ready(Ok(Part::Messages(_))))
            && let Poll::Ready(status) = progress.poll_failure(cx)
        {
            return Poll::Ready(Err(status));
        }
        match polled {
            Poll::Pending => self.expiry.poll(cx).map(Err),
            ready @ Poll::Ready(_) => ready,
        }
    }

    fn poll_body(&mut self, cx: &mut TaskContext<'_>, amount: Amount) -> Poll<Result<Part>> {
        if let Some(pending) = &mut self.pending {
            let answer = ready!(pending.poll(cx));
            self.pending = None;
            self.body = answer?.body;
        }
        // Messages are returned one by one if the call has a deadline: the reader may take its time between two messages, and that time
        // counts too.
        let returned = if self.expiry.is_never() {
            amount
        } else {
            Amount::One
        };
        loop {
            if let Some(messages) = self.batch.split_off(returned) {
                return Poll::Ready(Ok(Part::Messages(messages)));
            }
            match ready!(self.body.poll_part(cx, amount))? {
                Part::Messages(messages) => self.batch = messages,
                end @ Part::End(_) => return Poll::Ready(Ok(end)),
            }
        }
    }
}
