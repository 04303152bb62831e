//! HTTP server for `/metrics` and the status page.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use blixard_rpc::{BoxFuture, observe::Metrics, status::OneLine};
use http_body_util::Full;
use hyper::{
    Request, Response, StatusCode,
    body::Bytes,
    header::{self, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{net::TcpListener, sync::Semaphore, time::timeout};

use super::{
    events::Events,
    host::Host,
    metrics::Sources,
    overview::{ASSETS, Others, overview},
    page_keys::PageKeys,
};
use crate::config::PageSettings;

/// Everything that the server shows.
pub(crate) struct Site {
    pub(crate) sources: Arc<Sources>,
    pub(crate) events: Events,
    pub(crate) host: Host,
    pub(crate) keys: PageKeys,
    pub(crate) others: Box<dyn Fn() -> BoxFuture<'static, Others> + Send + Sync>,
    pub(crate) settings: PageSettings,
}

impl Site {
    pub(crate) async fn serve(self, address: SocketAddr) -> std::io::Result<SocketAddr> {
        let listener = TcpListener::bind(address).await?;
        let bound = listener.local_addr()?;
        tokio::spawn(accept(listener, Arc::new(self)));
        Ok(bound)
    }

    /// Returns the content type and the content at a path.
    async fn content(&self, path: &str, has_role: bool) -> Option<(&'static str, String)> {
        match path {
            "/metrics" => {
                let mut text = self.sources.render(has_role).await;
                self.host.write(&mut text).await;
                Some((Metrics::CONTENT_TYPE, text))
            }
            "/page.json" => Some((
                "application/json",
                overview(&self.sources, &self.events, (self.others)().await)
                    .await
                    .to_string(),
            )),
            _ => ASSETS
                .iter()
                .find(|it| it.0 == path)
                .map(|it| (it.1, it.2.to_owned())),
        }
    }
}

async fn accept(listener: TcpListener, site: Arc<Site>) {
    let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // For example, the process has no free file descriptors.
                tracing::warn!(error = %OneLine(&error), "a connection for metrics could not be accepted");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let site = Arc::clone(&site);
        tokio::spawn(async move {
            let answer = service_fn(move |request| {
                let site = Arc::clone(&site);
                async move { Ok::<_, Infallible>(answer(&request, &site).await) }
            });
            let connection = http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(PATIENCE)
                .serve_connection(TokioIo::new(stream), answer);
            // Close connections that are too slow or idle, so that they do not use up the limit.
            let _ = timeout(LONGEST, connection).await;
            drop(place);
        });
    }
}

async fn answer<B>(request: &Request<B>, site: &Site) -> Response<Full<Bytes>> {
    let path = request.uri().path();
    let plain = |text: &str| ("text/plain; charset=utf-8", format!("{text}\n"));
    let secret = request
        .headers()
        .get(header::AUTHORIZATION)
        .and_then(|it| it.to_str().ok()?.strip_prefix("Bearer "));
    let has_role = secret.is_some_and(|it| site.keys.accepts(it));
    let (status, (kind, text)) = if !site.settings.permits(request) {
        (StatusCode::FORBIDDEN, plain(FOREIGN_HOST))
    } else if path == "/page.json" && !has_role {
        (StatusCode::FORBIDDEN, plain(NO_ROLE))
    } else if let Some(content) = site.content(path, has_role).await {
        (StatusCode::OK, content)
    } else {
        (
            StatusCode::NOT_FOUND,
            plain("only / and /metrics are available"),
        )
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let mut set = |name, value| {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value))
    };
    set(header::CONTENT_TYPE, kind);
    set(header::CACHE_CONTROL, "no-store");
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::CONTENT_SECURITY_POLICY, "default-src 'self'");
    if path != "/metrics" {
        // Open pages would otherwise occupy the connections that Prometheus needs.
        set(header::CONNECTION, "close");
    }
    response
}

const NO_ROLE: &str = "This page needs a role. Open the address that `blixard node page` prints.";
const FOREIGN_HOST: &str = "the node does not know this host name: use its IP address, or add the name to `hosts` in the section [page] of its configuration";
const MAX_CONNECTIONS: usize = 16;
const PATIENCE: Duration = Duration::from_secs(10);
/// Maximum duration of a connection. Prometheus then opens a new one.
const LONGEST: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(100);
