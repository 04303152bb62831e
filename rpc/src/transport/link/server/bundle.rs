//! [`Bundle`]: runs the one-way calls that have arrived in one frame. They count as one call, but each passes the layers by itself.

use std::pin::pin;

use bytes::Bytes;

use super::state::{Admitted, State, close_gaps, deadline};
use crate::{
    call::{
        Batch, Body, Dispatch, Method, Response,
        oneway::{FAILED_CALLS, MAX_BUNDLE_CALLS},
    },
    message::{Codec, Result, Status},
    server::execute,
    transport::link::{
        io::Link,
        wire::{RequestHead, WireError},
    },
};

pub(super) struct Bundle {
    method: Method,
    codec: Codec,
    head: Bytes,
    messages: Batch,
    calls: usize,
}

impl Bundle {
    /// Copies the parts of a Request frame.
    ///
    /// # Errors
    /// The method is not one-way, or the messages are malformed or too many.
    pub(super) fn new(
        method: Method,
        codec: Codec,
        (head, messages): (&[u8], &[u8]),
    ) -> Result<Self, WireError> {
        let mut copy = Bytes::from([head, messages].concat());
        let (head, messages) = (copy.split_to(head.len()), Batch::received(copy)?);
        let calls = messages.lengths().count();
        if !method.descriptor().is_some_and(|it| it.oneway)
            || !(1..=MAX_BUNDLE_CALLS).contains(&(calls as u64))
        {
            return Err(WireError::Malformed("bundle"));
        }
        Ok(Self {
            method,
            codec,
            head,
            messages,
            calls,
        })
    }

    /// Runs all calls, also after a failure.
    ///
    /// # Errors
    /// Returns the last failure, with the number of failures.
    pub(super) async fn run<L: Link, D: Dispatch>(
        self,
        state: &State<L, D>,
        admitted: Admitted,
    ) -> Result<Response> {
        let Some(guard) = &admitted.guard else {
            return Err(Status::invalid_argument(
                "a bundle needs a number in the order of its client",
            ));
        };
        if guard.0.first_gap().is_some() {
            Box::pin(close_gaps(&state.link, guard)).await;
        }
        let (mut failed, mut was_accepted, mut last_failure) = (0, false, None);
        for (message, later_calls) in self.messages.into_iter().zip((0..self.calls).rev()) {
            let head = RequestHead::decode_within(&self.head, state.sizes)
                .expect("the lane has decoded it");
            let mut request = state.request(
                (self.method.clone(), deadline(&head)),
                head,
                self.codec,
                Body::one(message),
            );
            if later_calls == 0 {
                request.state.rare_mut().oneway.slot = Some(guard.0.clone());
            }
            let call = pin!(execute(request, None, |request| state
                .dispatch
                .dispatch_boxed(request)));
            let result = guard.run(self.method.path(), later_calls, call).await;
            was_accepted |= result.as_ref().err().is_none_or(Status::was_accepted);
            if let Err(status) = result {
                (failed, last_failure) = (failed + 1, Some(status));
            }
        }
        let Some(status) = last_failure else {
            return Ok(Response::new(Body::one(Bytes::new())));
        };
        let mut metadata = status.metadata().clone();
        metadata.set(FAILED_CALLS, failed.to_string().into());
        let status = status.with_metadata(metadata);
        // Otherwise the client could send all of the calls again.
        Err(if was_accepted {
            status.with_accepted()
        } else {
            status
        })
    }
}
