//! [`Monitor`]: answers probes and Prometheus over HTTP/1.1, on an address of its own.

use std::{
    convert::Infallible,
    fmt,
    net::SocketAddr,
    sync::Arc,
    sync::{Mutex, OnceLock},
    time::Duration,
};

use http::{HeaderValue, Request, Response, StatusCode, header, request::Parts};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::address::resolve;
use crate::platform::lock;
use crate::{
    call::{BoxFuture, observe::Metrics},
    message::{Result, Status},
    platform::text::{OneLine, is_from_foreign_page},
    server::Router,
    setup::migration::is_serving,
};

/// Settings of [`Serve::monitor`](crate::setup::Serve::monitor). An address, such as `"0.0.0.0:9090"`, converts to this type.
#[must_use]
pub struct Monitor {
    address: String,
    pub(crate) metrics: Option<Metrics>,
    pages: Option<Pages>,
}

type Pages = Box<dyn Fn(Parts) -> BoxFuture<'static, Response<String>> + Send + Sync>;

impl Monitor {
    /// Serves these metrics, which the program's own [`Measure`](crate::middleware::Measure) layers fill. The server then adds no such layer.
    pub fn metrics(mut self, metrics: &Metrics) -> Self {
        self.metrics = Some(metrics.clone());
        self
    }

    /// Lets the node answer all requests but the probes.
    #[doc(hidden)]
    pub fn pages<F>(mut self, answer: impl Fn(Parts) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response<String>> + Send + 'static,
    {
        self.pages = Some(Box::new(move |request| Box::pin(answer(request))));
        self
    }

    /// Opens the socket, and returns its address and the future that serves it. `stop` is cancelled when the drain begins.
    pub(super) fn bind(
        self,
        router: Router,
        stop: CancellationToken,
    ) -> Result<(SocketAddr, impl Future<Output = ()>)> {
        let address = resolve(&self.address)?;
        let listener = std::net::TcpListener::bind(address).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok((listener.local_addr()?, TcpListener::from_std(listener)?))
        });
        let (address, listener) = listener.map_err(|error| {
            Status::unavailable(format!(
                "cannot serve probes and metrics on {address}: {error}"
            ))
        })?;
        Ok((address, accept(listener, Arc::new((self, router, stop)))))
    }

    async fn answer(
        &self,
        request: Parts,
        is_ready: impl Future<Output = bool>,
    ) -> Response<String> {
        let (status, text) = match (request.uri.path(), &self.pages, &self.metrics) {
            ("/livez", ..) => (StatusCode::OK, "alive\n".into()),
            ("/readyz", ..) if is_ready.await => (StatusCode::OK, "ready\n".into()),
            ("/readyz", ..) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".into()),
            (_, Some(pages), _) => return pages(request).await,
            (path @ "/metrics", ..) if is_from_foreign_page(path, &request.headers, |_| false) => {
                (StatusCode::FORBIDDEN, FOREIGN_HOST.into())
            }
            ("/metrics", _, Some(metrics)) => (StatusCode::OK, metrics.render()),
            ("/metrics", ..) => (
                StatusCode::NOT_FOUND,
                "this monitor has no metrics; pass those of the layer `Measure` to `Monitor::metrics`\n".into(),
            ),
            _ => (
                StatusCode::NOT_FOUND,
                "the paths are /livez, /readyz and /metrics\n".into(),
            ),
        };
        let mut response = Response::new(text);
        *response.status_mut() = status;
        let kind = HeaderValue::from_static(Metrics::CONTENT_TYPE);
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response
    }
}

/// The monitors of a running server.
#[derive(Default)]
pub(super) struct Monitors {
    first_address: OnceLock<SocketAddr>,
    tasks: Mutex<JoinSet<()>>,
}

impl Monitors {
    pub(super) fn add(
        &self,
        address: SocketAddr,
        serving: impl Future<Output = ()> + Send + 'static,
    ) {
        self.first_address.get_or_init(|| address);
        lock(&self.tasks).spawn(serving);
    }

    pub(super) fn first_address(&self) -> Option<SocketAddr> {
        self.first_address.get().copied()
    }

    pub(super) async fn shutdown(&self) {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
    }
}

impl<A: fmt::Display> From<A> for Monitor {
    fn from(address: A) -> Self {
        Self {
            address: address.to_string(),
            metrics: None,
            pages: None,
        }
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Monitor").field(&self.address).finish()
    }
}

async fn accept(listener: TcpListener, shared: Arc<(Monitor, Router, CancellationToken)>) {
    let mut connections = JoinSet::new();
    // The oldest connection makes room, so that idle clients cannot keep a probe waiting.
    let mut open = std::collections::VecDeque::<tokio::task::AbortHandle>::new();
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                // For example, the process has no free file descriptors.
                tracing::warn!(error = %OneLine(&error), "a connection for metrics could not be accepted");
                sleep(PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        open.retain(|task| !task.is_finished());
        if open.len() == MAX_CONNECTIONS {
            open.pop_front().inspect(|oldest| oldest.abort());
        }
        let shared = Arc::clone(&shared);
        open.push_back(connections.spawn(async move {
            let (monitor, router, stop) = &*shared;
            let answer = service_fn(|request: Request<_>| async {
                let is_ready = async { is_serving(router.clone()).await && !stop.is_cancelled() };
                Ok::<_, Infallible>(monitor.answer(request.into_parts().0, is_ready).await)
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(HEADER_TIMEOUT)
                .serve_connection(TokioIo::new(socket), answer);
            let _ = timeout(MAX_CONNECTION_AGE, connection).await;
        }));
    }
}

const FOREIGN_HOST: &str = "a browser must use the IP address of this server, or localhost\n";
const MAX_CONNECTIONS: usize = 64;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Prometheus then opens a new connection.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(100);
