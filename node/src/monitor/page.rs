//! Answers `/metrics` and the status page.

use std::{net::SocketAddr, sync::Arc};

use blixard_rpc::{
    BoxFuture,
    observe::Metrics,
    runner::{Monitor, Running},
};
use http::{
    Request, Response, StatusCode,
    header::{self, HeaderValue},
};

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
    pub(crate) fn serve(self, address: SocketAddr, beside: &Running) -> blixard_rpc::Result<()> {
        let site = Arc::new(self);
        let monitor = Monitor::from(address).pages(move |request| {
            let site = Arc::clone(&site);
            async move { answer(&Request::from_parts(request, ()), &site).await }
        });
        beside.monitor(monitor).map(drop)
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

async fn answer(request: &Request<()>, site: &Site) -> Response<String> {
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
            plain("only /, /metrics, /livez and /readyz are available"),
        )
    };
    let mut response = Response::new(text);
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
