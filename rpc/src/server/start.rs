//! Runs one call in the `Dispatch` of a server. A panic ends the call and nothing else.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use crate::size_limits::SizeLimits;
use crate::{
    call::{Request, Response},
    dispatch::{BoxFuture, Dispatch},
    status::{Result, Status},
};

/// Future of one call in the `Dispatch`. `None` after the call has ended or panicked.
pub(crate) struct HandlerFuture(Option<BoxFuture<'static, Result<Response>>>, SizeLimits);

impl HandlerFuture {
    /// Passes the request to the `Dispatch`, which may panic before it returns a future.
    pub(crate) fn new<D: Dispatch>(dispatch: &Arc<D>, request: Request) -> Self {
        let sizes = request.sizes;
        Self(
            catch_unwind(AssertUnwindSafe(|| dispatch.dispatch_owned(request))).ok(),
            sizes,
        )
    }

    /// Puts a future around the call.
    pub(crate) fn wrap<F: Future<Output = Result<Response>> + Send + 'static>(
        self,
        wrap: impl FnOnce(Self) -> F,
    ) -> Self {
        let sizes = self.1;
        Self(Some(Box::pin(wrap(self))), sizes)
    }

    /// Polls the call for the first time. Many handlers never wait. A handler that waits becomes a task, which polls it again immediately and
    /// registers its own waker. A wake-up before that poll can therefore be ignored.
    pub(crate) fn start(mut self) -> Started {
        match Pin::new(&mut self).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Started::Done(result),
            Poll::Pending => Started::Waits(self),
        }
    }

    /// Drops the future of the call. Its destructors may panic as well.
    fn end(&mut self) {
        let call = self.0.take();
        let _ = catch_unwind(AssertUnwindSafe(|| drop(call)));
    }
}

impl Future for HandlerFuture {
    type Output = Result<Response>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self
            .0
            .as_mut()
            .and_then(|call| catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(cx))).ok());
        let response = match polled {
            Some(polled) => {
                let result = ready!(polled);
                self.end();
                result?
            }
            None => {
                self.end();
                return Poll::Ready(Err(panicked()));
            }
        };
        check_response(&response, self.1)?;
        Poll::Ready(Ok(response))
    }
}

/// A call after its first poll.
pub(crate) enum Started {
    Done(Result<Response>),
    Waits(HandlerFuture),
}

/// Returns the status of a call whose trailing metadata exceeds the limits.
pub(crate) fn too_many_trailers() -> Status {
    Status::internal(
        "the handler set more trailing metadata than a response can carry (`max_metadata_bytes`)",
    )
}

/// Returns the status of a call that a panic outside of its handler has ended.
pub(crate) fn panicked() -> Status {
    Status::unknown("the server panicked while it handled the call")
}

/// Checks the initial metadata of a response before any part of it is sent. The transport checks the messages.
#[inline]
pub(crate) fn check_response(response: &Response, sizes: SizeLimits) -> Result<()> {
    if !sizes.of_responses().allow(&response.metadata) {
        return Err(Status::internal(
            "the handler set more initial metadata than a response can carry (`max_metadata_bytes`)",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;
    use crate::{
        Channel, Code, Memory, iroh_service,
        method::ServiceDescriptor,
        server::{Call, Server, Service},
    };

    #[iroh_service(package = "test.v1")]
    trait First {
        async fn double(&self, number: u32) -> Result<u32>;
    }

    struct Handlers;

    impl First for Handlers {
        async fn double(&self, number: u32) -> Result<u32> {
            tokio::task::yield_now().await;
            number
                .checked_mul(2)
                .ok_or_else(|| Status::out_of_range("too large"))
        }
    }

    /// A hand-written service, which counts the calls of a generated one.
    struct Counting<S>(S);

    static SERVED: AtomicUsize = AtomicUsize::new(0);

    impl<S: Service<Handlers>> Service<Handlers> for Counting<S> {
        const NAME: &'static str = S::NAME;

        fn descriptor() -> &'static ServiceDescriptor {
            S::descriptor()
        }

        async fn serve(target: Arc<Handlers>, call: Call) -> Result<Response> {
            SERVED.fetch_add(1, Relaxed);
            S::serve(target, call).await
        }
    }

    #[tokio::test]
    async fn a_hand_written_service_can_wrap_a_generated_one() {
        let server = Server::<Counting<__of_First::FirstService>, _>::new(Handlers);
        let client = FirstClient::new(Channel::new(Memory::new(server)));
        assert_eq!(client.double(21).await.unwrap(), 42);
        let status = client.double(u32::MAX).await.unwrap_err();
        assert_eq!((status.code(), SERVED.load(Relaxed)), (Code::OutOfRange, 2));
    }
}
