//! [`Forwarded`]: a stream that passes through a relay.

use std::{
    collections::VecDeque,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::{
    call::{Amount, Body, BodyStream, Part},
    message::{Result, Status},
};

/// A stream of requests or responses.
pub(super) struct Forwarded {
    ahead: VecDeque<Result<Bytes>>,
    body: Body,
    /// Runs when the stream has ended successfully.
    on_end: Box<dyn Fn() + Send>,
    /// Receives the error of a stream of requests.
    report: Option<oneshot::Sender<Status>>,
    /// Ends a stream of responses.
    failure: RequestFailure,
}

impl Forwarded {
    /// Continues a stream whose first items were read already.
    pub(super) fn new(
        ahead: VecDeque<Result<Bytes>>,
        body: Body,
        on_end: impl Fn() + Send + 'static,
    ) -> Self {
        Self {
            ahead,
            body,
            on_end: Box::new(on_end),
            report: None,
            failure: RequestFailure::default(),
        }
    }

    /// Returns the receiver of this stream's error.
    pub(super) fn watch(&mut self) -> RequestFailure {
        let (report, reported) = oneshot::channel();
        self.report = Some(report);
        RequestFailure(Some(reported))
    }

    pub(super) fn ended_by(self, failure: RequestFailure) -> Self {
        Self { failure, ..self }
    }
}

impl BodyStream for Forwarded {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let polled = match self.ahead.pop_front() {
            Some(next) => Poll::Ready(Part::of(Some(next))),
            None => self.body.poll_part(cx, amount),
        };
        if let Some(status) = self.failure.poll(cx) {
            return Poll::Ready(Err(status));
        }
        let part = ready!(polled);
        match (&part, &mut self.report) {
            (Ok(Part::End(_)), _) => (self.on_end)(),
            (Err(status), report) => {
                if let Some(report) = report.take() {
                    let _ = report.send(status.clone());
                }
            }
            (Ok(Part::Messages(_)), _) => {}
        }
        Poll::Ready(part)
    }
}

/// Error of the requests, such as a message that is too large. The other server sees only a cancellation, so the relay reports the cause.
///
/// The error is sent before the transport cancels the call. If it is polled after the response, the cancellation cannot overtake it.
#[derive(Default)]
pub(super) struct RequestFailure(Option<oneshot::Receiver<Status>>);

impl RequestFailure {
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        let reported = tokio::task::unconstrained(self.0.as_mut()?);
        let Poll::Ready(reported) = pin!(reported).poll(cx) else {
            return None;
        };
        self.0 = None;
        reported.ok()
    }
}
