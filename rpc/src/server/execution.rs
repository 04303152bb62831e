//! [`execute`]: runs an admitted call in the `Dispatch` of a server, for every transport. A panic ends the call and nothing else.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use pin_project_lite::pin_project;

use crate::{
    call::{
        Amount, Body, BodyStream, BoxFuture, CallMemory, LARGE_RESPONSE_BYTES, MethodSlot, Part,
        Request, Response, Room, contain,
    },
    message::{Result, SizeLimits, Status},
};

/// Passes a request to `dispatch`, which may panic before it returns a future. The call holds `memory` until its handler has ended, and
/// its stream of responses too. The handler waits while the caller has too many responses queued.
#[inline]
pub(crate) fn execute<F: Future<Output = Result<Response>>>(
    request: Request,
    memory: Option<CallMemory>,
    dispatch: impl FnOnce(Request) -> F,
) -> Execution<F> {
    let descriptor = request.method.descriptor();
    let is_stream = descriptor.is_some_and(|it| it.shape.server_streams());
    let method = MethodSlot::new(request.method.path(), is_stream);
    Execution {
        room: memory
            .as_ref()
            .filter(|_| !request.is_oneway())
            .and_then(|it| it.room_for_response(method)),
        method,
        sizes: request.sizes,
        call: catch_unwind(AssertUnwindSafe(|| dispatch(request))).ok(),
        memory,
    }
}

pin_project! {
    /// Future of one call in the `Dispatch`.
    pub(crate) struct Execution<F = BoxFuture<'static, Result<Response>>> {
        // `None` after the call has ended or panicked.
        #[pin]
        call: Option<F>,
        memory: Option<CallMemory>,
        room: Option<Box<Room>>,
        method: MethodSlot,
        sizes: SizeLimits,
    }

    impl<F> PinnedDrop for Execution<F> {
        fn drop(this: Pin<&mut Self>) {
            contain(|| this.project().call.set(None));
        }
    }
}

impl Execution {
    /// Puts a future around the call.
    pub(crate) fn wrap<F: Future<Output = Result<Response>> + Send + 'static>(
        self,
        wrap: impl FnOnce(Self) -> F,
    ) -> Self {
        Self {
            sizes: self.sizes,
            method: self.method,
            call: Some(Box::pin(wrap(self))),
            memory: None,
            room: None,
        }
    }

    /// Polls the call for the first time. Many handlers never wait. A handler that waits becomes a task, which polls it again immediately and
    /// registers its own waker. A wake-up before that poll can therefore be ignored.
    pub(crate) fn start(mut self) -> Started {
        match Pin::new(&mut self).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Started::Done(result),
            Poll::Pending => Started::Waits(self),
        }
    }
}

impl<F: Future<Output = Result<Response>>> Future for Execution<F> {
    type Output = Result<Response>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        if !this.room.as_ref().is_some_and(|room| room.is_claimed())
            && let Some(room) = this.memory.as_ref().and_then(|it| it.pause(*this.method))
        {
            *this.room = Some(room);
        }
        if let Some(room) = this.room {
            ready!(room.poll_handler(cx));
        }
        let call = this.call.as_mut().as_pin_mut();
        let polled = call.and_then(|call| catch_unwind(AssertUnwindSafe(|| call.poll(cx))).ok());
        let mut result = match polled {
            Some(Poll::Ready(result)) => result,
            Some(Poll::Pending) => {
                if let Some(room) = this.room {
                    room.on_wait(cx);
                }
                return Poll::Pending;
            }
            None => Err(panicked()),
        };
        // The destructors of the call may panic as well.
        contain(|| this.call.set(None));
        let (memory, room) = (this.memory.take(), this.room.take());
        if let Ok(response) = &mut result {
            check_response(response, *this.sizes)?;
            let body = &mut response.body;
            let is_small = body
                .as_one()
                .is_some_and(|it| it.len() <= LARGE_RESPONSE_BYTES);
            if (!is_small || room.is_some())
                && let Some(memory) = memory
            {
                count_responses(body, memory, *this.method, room);
            }
        }
        Poll::Ready(result)
    }
}

/// Charges the large messages of a response until the transport drops them.
#[inline(never)]
fn count_responses(
    body: &mut Body,
    memory: CallMemory,
    method: MethodSlot,
    room: Option<Box<Room>>,
) {
    let mut counter = Counter {
        memory,
        method,
        room,
    };
    if let Some(message) = body.as_one_mut() {
        counter.count(Some(message));
    } else if body.is_stream() {
        let body_of_handler = mem::replace(body, Body::empty());
        *body = Body::stream(Counted(body_of_handler, counter));
    }
}

struct Counter {
    memory: CallMemory,
    method: MethodSlot,
    /// Kept until the first message exists.
    room: Option<Box<Room>>,
}

impl Counter {
    fn count(&mut self, message: Option<&mut Bytes>) {
        let room = self.room.take();
        match message.filter(|it| it.len() > LARGE_RESPONSE_BYTES) {
            Some(message) => {
                *message = self
                    .memory
                    .allowance()
                    .queue(self.method, mem::take(message))
            }
            None => room.iter().for_each(|room| room.on_small_response()),
        }
    }
}

/// A stream of responses. It is dropped before the memory of its call.
struct Counted(Body, Counter);

impl BodyStream for Counted {
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, amount: Amount) -> Poll<Result<Part>> {
        let Self(body, counter) = self.get_mut();
        if let Some(room) = &mut counter.room {
            ready!(room.poll(cx));
        }
        let mut polled = body.poll_part(cx, amount);
        match (&mut polled, &mut counter.room) {
            (Poll::Ready(Ok(Part::Messages(batch))), _) => counter.count(batch.as_one_mut()),
            (Poll::Pending, Some(room)) => room.on_wait(cx),
            _ => {}
        }
        polled
    }
}

/// A call after its first poll.
pub(crate) enum Started {
    Done(Result<Response>),
    Waits(Execution),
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
fn check_response(response: &Response, sizes: SizeLimits) -> Result<()> {
    if !sizes.of_responses().allow(&response.metadata) {
        return Err(Status::internal(
            "the handler set more initial metadata than a response can carry (`max_metadata_bytes`)",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    };

    use super::*;
    use crate::{
        Channel, Code, Memory, iroh_service,
        message::ServiceDescriptor,
        server::{Server, Service, shape::Call},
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
        let server = Server::<Counting<FirstService>, _>::new(Handlers);
        let client = FirstClient::new(Channel::new(Memory::new(server)));
        assert_eq!(client.double(21).await.unwrap(), 42);
        let status = client.double(u32::MAX).await.unwrap_err();
        assert_eq!((status.code(), SERVED.load(Relaxed)), (Code::OutOfRange, 2));
    }
}
