//! [`Measure`]: records all calls in a [`Metrics`], until their streams end.

use std::sync::Arc;

use crate::{
    call::{
        Channel, Dispatch, Layer, Observer, Part, Request, Response,
        observe::{MethodMetrics, Metrics, Side},
        with_observer,
    },
    message::{Code, Result},
    platform::Instant,
};

/// Counts calls by side, service and method. The metrics contain the number of calls by status code, their durations, the number of calls
/// in flight, and the bytes of their messages.
///
/// On a server, add this layer last, so that it also counts the calls that other layers reject.
#[derive(Clone, Debug)]
pub struct Measure {
    metrics: Metrics,
    side: Side,
}

impl Measure {
    /// Counts outgoing calls.
    #[must_use]
    pub fn client(metrics: &Metrics) -> Self {
        Self {
            metrics: metrics.clone(),
            side: Side::Client,
        }
    }

    /// Counts incoming calls. On a router, it also counts the calls to connected peers, as outgoing
    /// calls, unless a [`client`](Self::client) layer counts them.
    #[must_use]
    pub fn server(metrics: &Metrics) -> Self {
        Self {
            metrics: metrics.clone(),
            side: Side::Server,
        }
    }
}

impl Layer for Measure {
    type Dispatch<D: Dispatch> = Measured<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Measured<D> {
        Measured {
            inner,
            measure: self.clone(),
        }
    }

    fn reverse(&self, channel: Channel) -> Channel {
        Channel::new(Reverse {
            measured: Self::client(&self.metrics).layer(channel.clone()),
            inner: channel,
        })
    }
}

/// A dispatch that counts its calls. See [`Measure`].
#[derive(Clone, Debug)]
pub struct Measured<D> {
    inner: D,
    measure: Measure,
}

impl<D: Dispatch> Dispatch for Measured<D> {
    #[expect(
        clippy::manual_async_fn,
        reason = "an async fn stores the request twice"
    )]
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        async move {
            // The layers only decide about a web route, and never learn its result.
            if request.is_for_route() {
                return self.inner.dispatch_boxed(request).await;
            }
            let side = self.measure.side;
            request.attempt.is_measured |= side == Side::Client;
            let method = self.measure.metrics.of(side, request.method.descriptor());
            method.begin();
            let count = move |method: &MethodMetrics, bytes| match side {
                Side::Client => method.sent(bytes),
                Side::Server => method.received(bytes),
            };
            if let Some(message) = request.body.as_one() {
                count(&method, message.len());
            } else if request.body.is_stream() {
                let method = Arc::clone(&method);
                request.body.observe(move |part| {
                    if let Ok(Part::Messages(batch)) = part {
                        batch.lengths().for_each(|bytes| count(&method, bytes));
                    }
                });
            }
            let call = CallMetrics {
                method,
                side,
                began: Instant::now(),
            };
            with_observer(call, request.deadline, || self.inner.dispatch(request)).await
        }
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// Counts the calls to a connected peer that the program does not count itself.
struct Reverse {
    inner: Channel,
    measured: Measured<Channel>,
}

impl Dispatch for Reverse {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        if request.attempt.is_measured {
            self.inner.dispatch_boxed(request)
        } else {
            self.measured.dispatch_boxed(request)
        }
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

struct CallMetrics {
    method: Arc<MethodMetrics>,
    side: Side,
    began: Instant,
}

impl Observer for CallMetrics {
    fn message(&self, bytes: usize) {
        match self.side {
            Side::Client => self.method.received(bytes),
            Side::Server => self.method.sent(bytes),
        }
    }

    fn end(&mut self, code: Code) {
        self.method.end(code, self.began.elapsed());
    }
}
