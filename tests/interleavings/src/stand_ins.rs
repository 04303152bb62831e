//! What the checked sources import, reduced to the behaviour that their wake-ups depend on.

use std::{
    future::poll_fn,
    task::{Context, Poll, Waker},
};

use shuttle::sync::Mutex;

/// Counts what has arrived. Like a socket, it remembers only the last waker.
#[derive(Default)]
pub(crate) struct Inbox(Mutex<(usize, Option<Waker>)>);

impl Inbox {
    pub(crate) fn add(&self, count: usize) {
        let mut state = self.0.lock().unwrap();
        state.0 += count;
        let waker = state.1.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Takes what has arrived, and registers `cx` for more.
    pub(crate) fn take(&self, cx: &Context<'_>) -> usize {
        std::mem::replace(&mut *self.0.lock().unwrap(), (0, Some(cx.waker().clone()))).0
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<usize> {
        match self.take(cx) {
            0 => Poll::Pending,
            count => Poll::Ready(count),
        }
    }

    pub(crate) async fn next(&self) -> usize {
        poll_fn(|cx| self.poll(cx)).await
    }
}

/// Two streams of `h2`, and a server that answers each request once.
pub(crate) mod streams {
    use std::sync::Arc;

    use shuttle::{
        future::block_on,
        sync::atomic::{AtomicUsize, Ordering::SeqCst},
    };

    use super::{
        call::{Request, Response},
        dispatch::BoxFuture,
        status::Result,
        transport::grpc::http2::RecvBody,
        *,
    };

    #[derive(Clone, Default)]
    pub(crate) struct Streams {
        pub(crate) options: Options,
        requests: Arc<[Inbox; 2]>,
        responses: Arc<[Inbox; 2]>,
        started_by_task: Arc<AtomicUsize>,
    }

    #[derive(Clone, Default)]
    pub(crate) struct Options;

    impl Options {
        pub(crate) fn compresses(&self) -> bool {
            false
        }
    }

    pub(crate) struct Started {
        pub(crate) pending: Pending,
    }

    pub(crate) struct Pending(usize);

    impl Pending {
        pub(crate) fn decode_response(
            self,
            _: http::Response<RecvBody>,
            (): (),
        ) -> BoxFuture<'static, Result<Response>> {
            Box::pin(async move { Ok(Response(self.0)) })
        }
    }

    impl Streams {
        pub(crate) fn answer_all(&self) {
            for (requests, responses) in self.requests.iter().zip(&*self.responses) {
                assert_eq!(block_on(requests.next()), 1, "a call was sent twice");
                responses.add(1);
            }
        }

        pub(crate) fn started_by_task(&self) -> usize {
            self.started_by_task.load(SeqCst)
        }

        pub(crate) fn start_small(&self, request: &Request) -> Result<Started> {
            self.started_by_task.fetch_add(1, SeqCst);
            Ok(self.start(request))
        }

        fn start(&self, request: &Request) -> Started {
            self.requests[request.id].add(1);
            Started {
                pending: Pending(request.id),
            }
        }

        pub(crate) fn poll_head(
            &self,
            started: &mut Started,
            cx: &mut Context<'_>,
        ) -> Poll<Result<http::Response<RecvBody>>> {
            self.responses[started.pending.0]
                .poll(cx)
                .map(|_| Ok(http::Response(RecvBody)))
        }

        pub(crate) async fn call(&self, request: Request, (): ()) -> Result<Response> {
            self.finish(self.start(&request), None, ()).await
        }

        pub(crate) async fn finish(
            &self,
            started: Started,
            _: Option<()>,
            (): (),
        ) -> Result<Response> {
            self.responses[started.pending.0].next().await;
            Ok(Response(started.pending.0))
        }
    }

    pub(crate) mod http {
        pub(crate) struct Response<B>(pub(crate) B);

        impl<B> Response<B> {
            pub(crate) fn headers(&self) -> &B {
                &self.0
            }

            pub(crate) fn body_mut(&mut self) -> &mut B {
                &mut self.0
            }
        }
    }
}

pub(crate) mod call {
    use super::method::{Method, Priority};

    pub(crate) type Extensions = Vec<()>;

    pub(crate) struct Request {
        pub(crate) id: usize,
        pub(crate) method: Method,
        pub(crate) body: Body,
        pub(crate) priority: Priority,
        pub(crate) metadata: (),
        pub(crate) extensions: Extensions,
    }

    impl Request {
        pub(crate) fn new(id: usize) -> Self {
            Self {
                id,
                method: Method {
                    shape: super::method::Shape::Unary,
                },
                body: Body,
                priority: Priority::Normal,
                metadata: (),
                extensions: Extensions::new(),
            }
        }
    }

    pub(crate) struct Body;

    impl Body {
        pub(crate) fn as_one(&self) -> Option<&[u8]> {
            Some(&[])
        }
    }

    #[derive(Debug, PartialEq)]
    pub(crate) struct Response(pub(crate) usize);
}

pub(crate) mod method {
    pub(crate) struct Method {
        pub(crate) shape: Shape,
    }

    impl Method {
        pub(crate) fn descriptor(&self) -> Option<&Self> {
            Some(self)
        }
    }

    #[derive(PartialEq)]
    pub(crate) enum Shape {
        Unary,
    }

    #[derive(PartialEq)]
    pub(crate) enum Priority {
        Normal,
        Critical,
    }
}

pub(crate) mod dispatch {
    pub(crate) use futures_util::future::BoxFuture;
}

pub(crate) mod status {
    pub(crate) type Result<T> = std::result::Result<T, Status>;

    #[derive(Debug)]
    pub(crate) struct Status(&'static str);

    impl Status {
        pub(crate) fn unavailable(message: &'static str) -> Self {
            Self(message)
        }

        pub(crate) fn internal(message: &'static str) -> Self {
            Self(message)
        }

        pub(crate) fn message(&self) -> &str {
            self.0
        }

        pub(crate) fn was_accepted(&self) -> bool {
            false
        }

        pub(crate) fn with_not_accepted(self) -> Self {
            self
        }
    }
}

pub(crate) mod wire {
    pub(crate) fn metadata_fits((): &()) -> bool {
        true
    }
}

pub(crate) mod transport {
    pub(crate) mod grpc {
        pub(crate) mod http2 {
            use shuttle::sync::{Mutex, MutexGuard};

            pub(crate) use crate::grpc::wake_filter::WakeFilter;

            pub(crate) const CALLS_PER_WRITE: usize = 1;

            pub(crate) struct RecvBody;

            pub(crate) trait ReceivedBody {
                fn may_stall(&mut self) {}
            }

            impl ReceivedBody for RecvBody {}

            pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
                mutex.lock().unwrap()
            }
        }

        pub(crate) mod protocol {
            pub(crate) const COPIED_BYTES: usize = 1;

            pub(crate) mod headers {
                pub(crate) const GRPC_ENCODING: () = ();

                pub(crate) fn find<T>(_: &T, (): &()) -> Option<()> {
                    None
                }
            }
        }
    }
}

pub(crate) mod link {
    pub(crate) mod limits {
        /// One frame fills the queue.
        pub(crate) const MAX_LANE_QUEUE_BYTES: usize = 1;
    }

    pub(crate) mod io {
        pub(crate) trait SendHalf {}
        pub(crate) trait RecvHalf {}

        impl SendHalf for () {}
        impl RecvHalf for () {}
    }

    pub(crate) mod budget {
        pub(crate) struct Budget;
        pub(crate) struct BlockedLane;

        impl Budget {
            pub(crate) fn add(&self, _: usize) {}
            pub(crate) fn sub(&self, _: usize) {}
            pub(crate) fn on_lane_frame(&self) {}
            pub(crate) fn lane_is_blocked(&self) -> BlockedLane {
                BlockedLane
            }
        }
    }
}
