//! [`Bundle`]: runs the one-way calls that have arrived in one frame. They count as one call, but each passes the layers by itself.

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::join_all;

use super::state::{Admitted, State, close_gaps, deadline};
use crate::{
    call::{
        Batch, Body, Dispatch, Method, Response,
        oneway::{MAX_BUNDLE_CALLS, partly_failed},
    },
    message::{Code, Codec, Result, Status},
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

    /// Runs the calls, also after a failure. It stops at a refusal after which the client sends a call again.
    ///
    /// # Errors
    /// Returns the last failure, with the number of failures.
    pub(super) async fn run<L: Link, D: Dispatch>(
        self,
        state: &State<L, D>,
        mut admitted: Admitted,
    ) -> Result<Response> {
        let Some(guard) = &admitted.guard else {
            return Err(Status::invalid_argument(
                "a bundle needs a number in the order of its client",
            ));
        };
        if guard.0.first_gap().is_some() {
            Box::pin(close_gaps(&state.link, guard)).await;
        }
        let calls = self.messages.zip((0..self.calls).rev());
        let calls = calls.map(|(message, later_calls)| {
            let head = RequestHead::decode_within(&self.head, state.sizes)
                .expect("the lane has decoded it");
            let target = (self.method.clone(), deadline(&head));
            let mut request = state.request(target, head, self.codec, Body::one(message));
            if later_calls == 0 {
                request.state.rare_mut().oneway.slot = Some(guard.0.clone());
            }
            (
                execute(request, None, |request| {
                    state.dispatch.dispatch_boxed(request)
                }),
                later_calls,
            )
        });
        // The client has an earlier version of the trait.
        if self.method.descriptor().is_some_and(|it| it.concurrent) {
            admitted.call.memory.add_calls(self.calls - 1)?;
            let all = Box::pin(join_all(calls.map(|(call, _)| call)));
            let results = guard.run(self.method.path(), 0, pin!(all)).await;
            let mut failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
            return outcome(failures.len(), failures.pop());
        }
        let (mut failed, mut last_failure) = (0, None);
        for (call, later_calls) in calls {
            match guard.run(self.method.path(), later_calls, pin!(call)).await {
                Ok(_) => {}
                Err(status) if status.code() != Code::Unavailable || status.was_accepted() => {
                    (failed, last_failure) = (failed + 1, Some(status));
                }
                Err(status) if later_calls + 1 == self.calls => return Err(status),
                Err(status) => {
                    let refused = later_calls + 1;
                    return Err(partly_failed(
                        last_failure.unwrap_or(status),
                        failed + refused,
                        refused,
                    ));
                }
            }
        }
        match last_failure {
            Some(status) if self.calls == 1 => Err(status),
            last_failure => outcome(failed, last_failure),
        }
    }
}

fn outcome(failed: usize, last_failure: Option<Status>) -> Result<Response> {
    match last_failure {
        Some(status) => Err(partly_failed(status, failed, 0)),
        None => Ok(Response::new(Body::one(Bytes::new()))),
    }
}
