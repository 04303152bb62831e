//! Runs one call in the `Dispatch` of a server. A panic ends the call and nothing else.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    ptr,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use tokio::time::Instant;

use crate::{
    call::{Body, Method, Request, Response},
    dispatch::{BoxFuture, Direct, Dispatch, Exchange},
    method::MethodDescriptor,
    status::{Result, Status},
    wire,
};

/// Future of one call in the `Dispatch`. `None` after the call has ended or panicked.
pub(crate) struct HandlerFuture(Option<BoxFuture<'static, Result<Response>>>);

impl HandlerFuture {
    /// Passes the request to the `Dispatch`, which may panic before it returns a future.
    pub(crate) fn new<D: Dispatch>(dispatch: &Arc<D>, request: Request) -> Self {
        Self(catch_unwind(AssertUnwindSafe(|| dispatch.dispatch_owned(request))).ok())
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
        check_response(&response)?;
        Poll::Ready(Ok(response))
    }
}

/// A call after its first poll.
pub(crate) enum Started {
    Done(Result<Response>),
    Waits(HandlerFuture),
}

/// Shortcuts to the handlers of up to [`SHORTCUTS`] methods that a lane or a gRPC connection has called.
#[derive(Default)]
pub(crate) struct Shortcuts([Option<Shortcut>; SHORTCUTS]);

type Shortcut = (&'static MethodDescriptor, Pin<Box<dyn Direct>>);

impl Shortcuts {
    /// Starts a call like [`HandlerFuture::start`], if it needs no [`Request`].
    #[inline]
    pub(crate) fn start(
        &mut self,
        dispatch: &impl Dispatch,
        method: &Method,
        exchange: &mut Exchange,
    ) -> Shortened {
        let Some(method) = method.descriptor() else {
            return Shortened::No;
        };
        // The search begins at the method's index, where the first service of a connection finds its shortcuts.
        let mut places = (method.index..).take(SHORTCUTS).map(|at| at % SHORTCUTS);
        let fits = |at: &usize| {
            self.0[*at]
                .as_ref()
                .is_none_or(|(it, _)| ptr::eq(*it, method))
        };
        let slot = &mut self.0[places.find(fits).unwrap_or(method.index % SHORTCUTS)];
        let kept = slot.take_if(|(last, _)| ptr::eq(*last, method));
        let Some(mut direct) = kept.map(|(_, it)| it).or_else(|| dispatch.direct(method)) else {
            return Shortened::No;
        };
        let status = match catch_unwind(AssertUnwindSafe(|| direct.as_mut().start(exchange))) {
            Ok(Poll::Ready(Ok(()))) => {
                *slot = Some((method, direct));
                return Shortened::Answered;
            }
            Ok(Poll::Pending) => {
                return Shortened::Started(Started::Waits(HandlerFuture(Some(direct))));
            }
            Ok(Poll::Ready(Err(status))) => status,
            Err(_) => panicked(),
        };
        HandlerFuture(Some(direct)).end();
        Shortened::Started(Started::Done(Err(status)))
    }
}

/// Result of [`Shortcuts::start`].
pub(crate) enum Shortened {
    /// The exchange contains the response.
    Answered,
    /// The call has failed or waits.
    Started(Started),
    /// The call needs a [`Request`]. The exchange is unchanged.
    No,
}

impl Shortened {
    /// Continues on the general path. Returns the call and its deadline. `request` creates the request of a call that has not started.
    pub(crate) fn into_started<D: Dispatch>(
        self,
        dispatch: &Arc<D>,
        exchange: Exchange,
        request: impl FnOnce(Body) -> Request,
    ) -> (Started, Option<Instant>) {
        let body = Body::one(exchange.message);
        match self {
            Self::Answered => (Started::Done(Ok(Response::new(body))), exchange.deadline),
            Self::Started(started) => (started, exchange.deadline),
            Self::No => {
                let request = request(body);
                let deadline = request.deadline;
                (HandlerFuture::new(dispatch, request).start(), deadline)
            }
        }
    }
}

/// Returns the status of a call whose trailing metadata exceeds the limits.
pub(crate) fn too_many_trailers() -> Status {
    Status::internal("the handler set more trailing metadata than a response can carry")
}

/// Returns the status of a call that a panic outside of its handler has ended.
pub(crate) fn panicked() -> Status {
    Status::unknown("the server panicked while it handled the call")
}

/// Checks the initial metadata of a response before any part of it is sent. The transport checks the messages.
#[inline]
pub(crate) fn check_response(response: &Response) -> Result<()> {
    if !wire::metadata_fits(&response.metadata) {
        return Err(Status::internal(
            "the handler set more initial metadata than a response can carry",
        ));
    }
    Ok(())
}

/// Number of shortcuts of a lane or a connection. Further methods replace earlier ones.
const SHORTCUTS: usize = 8;

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use bytes::Bytes;

    use super::*;
    use crate::{
        Channel, Code, Memory, Router,
        call::Codec,
        iroh_service,
        method::ServiceDescriptor,
        server::{Call, Server, Service},
    };

    #[iroh_service(package = "test.v1")]
    trait First {
        async fn double(&self, number: u32) -> Result<u32>;
    }

    #[iroh_service(package = "test.v1")]
    trait Second {
        async fn nothing(&self) -> Result<()>;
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

    impl Second for Handlers {
        async fn nothing(&self) -> Result<()> {
            Ok(())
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

    #[iroh_service(package = "test.v1")]
    trait Third {
        async fn echo(&self, bytes: Bytes) -> Result<Bytes>;
    }

    /// A hand-written service that serves its calls itself.
    struct ByHand;

    impl Service<()> for ByHand {
        const NAME: &'static str = "test.v1.Third";
        const WITHOUT_CONTEXT: &'static [usize] = &[0];

        fn descriptor() -> &'static ServiceDescriptor {
            __of_Third::ThirdService::descriptor()
        }

        async fn serve(_: Arc<()>, call: Call) -> Result<Response> {
            Ok(Response::new(Body::one(
                vec![u8::try_from(call.index()).unwrap(); 3].into(),
            )))
        }
    }

    /// Counts the shortcuts that a router creates.
    struct Created(Router, AtomicUsize);

    impl Dispatch for Created {
        async fn dispatch(&self, request: Request) -> Result<Response> {
            self.0.dispatch(request).await
        }

        fn direct(&self, method: &'static MethodDescriptor) -> Option<Pin<Box<dyn Direct>>> {
            self.1.fetch_add(1, Relaxed);
            self.0.direct(method)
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

    #[test]
    fn methods_with_the_same_index_keep_their_shortcuts() {
        let router = Router::new().add(SecondServer::new(Handlers));
        let router = Created(
            router.add(Server::<ByHand, _>::new(())),
            AtomicUsize::new(0),
        );
        let mut shortcuts = Shortcuts::default();
        let calls = [
            (__of_Second::SecondService::descriptor(), 0),
            (__of_Third::ThirdService::descriptor(), 3),
        ];
        for (service, response_bytes) in calls.repeat(3) {
            let mut exchange = Exchange {
                codec: Codec::Protobuf,
                message: Bytes::new(),
                deadline: None,
            };
            let method = Method::Known(&service.methods[0]);
            let shortened = shortcuts.start(&router, &method, &mut exchange);
            assert!(matches!(shortened, Shortened::Answered));
            assert_eq!(exchange.message.len(), response_bytes);
        }
        assert_eq!(router.1.load(Relaxed), 2);
    }
}
