//! [`PendingCall`]: a call that the server has not answered yet. Its caller may already be sending and reading messages.

use std::{
    future::poll_fn,
    panic::resume_unwind,
    pin::Pin,
    task::{Context as TaskContext, Poll, ready},
};

use tokio_util::task::AbortOnDropHandle;

use super::{options::ResponseMetadata, outgoing::Progress};
use crate::{
    call::{BoxFuture, Dispatch, Request, Response},
    message::{Result, Status},
    platform::Handle,
};

/// A call that the server has not answered yet. Dropping it cancels the call.
pub(super) enum PendingCall {
    /// The reader of the response stream polls the call.
    Inline(BoxFuture<'static, Result<Response>>),
    /// A task polls the call, so that the call makes progress even if the caller does not poll the response stream.
    Spawned(AbortOnDropHandle<Result<Response>>),
}

impl PendingCall {
    /// Starts the call when it is first polled. The initial metadata of the response is written to `capture`.
    pub(super) fn new<C: Dispatch>(
        channel: C,
        request: Request,
        capture: Option<ResponseMetadata>,
    ) -> Self {
        Self::Inline(Box::pin(async move {
            let result = channel.dispatch(request).await;
            match capture {
                Some(capture) => capture.take_head(result),
                None => result,
            }
        }))
    }

    /// Waits for the response. Returns `None` as soon as the request stream has no message to send.
    ///
    /// Waiting longer could deadlock: the caller may need the response stream to decide what to send next, and many servers send no
    /// response before they have received a further message.
    ///
    /// # Errors
    /// Returns the error of the request stream or the status of the call.
    pub(super) async fn answer(&mut self, progress: &Progress) -> Result<Option<Response>> {
        poll_fn(|cx| {
            let polled = self.poll(cx);
            if let Poll::Ready(status) = progress.poll_failure(cx) {
                return Poll::Ready(Err(status));
            }
            match polled {
                Poll::Ready(result) => Poll::Ready(result.map(Some)),
                Poll::Pending if progress.has_been_idle() => Poll::Ready(Ok(None)),
                Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    /// Moves the call to a task if the current thread belongs to a tokio runtime.
    pub(super) fn detach(self) -> Self {
        match (self, Handle::try_current()) {
            (Self::Inline(call), Ok(runtime)) => {
                Self::Spawned(AbortOnDropHandle::new(runtime.spawn(call)))
            }
            (this, _) => this,
        }
    }

    pub(super) fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<Response>> {
        match self {
            Self::Inline(call) => call.as_mut().poll(cx),
            Self::Spawned(task) => Poll::Ready(match ready!(Pin::new(task).poll(cx)) {
                Ok(result) => result,
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => resume_unwind(panic),
                    Err(_) => Err(Status::unavailable(
                        "the task that carried the call was ended",
                    )),
                },
            }),
        }
    }
}
