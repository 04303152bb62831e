//! Log lines about the server to which `proxy` and `expose` forward calls.

use std::sync::Arc;

use blixard_rpc::{
    Channel, Code, Dispatch, Layer as _,
    internal::LogLimiter,
    middleware::{Next, from_fn},
    status::OneLine,
};

use crate::{target::Remote, text::without_tickets};

/// Logs when the server is unavailable.
pub(crate) fn logged(channel: Channel) -> impl Dispatch {
    let log = Arc::new(RareWarning::default());
    let layer = from_fn(move |request, next: Next| {
        let log = Arc::clone(&log);
        async move {
            next.run(request).await.inspect_err(|status| {
                if status.code() == Code::Unavailable {
                    log.warn("calls fail", status.message());
                }
            })
        }
    });
    layer.layer(channel)
}

/// Connects, and logs a failure. The server may start later.
pub(crate) async fn check(remote: &Remote) {
    if let Err(error) = remote.ready().await {
        warn("calls fail until the server answers", &error.message);
    }
}

fn warn(event: &str, reason: &str) {
    tracing::warn!("{}: {}", OneLine(&event), OneLine(without_tickets(reason)));
}

/// A warning that callers can cause. It appears at most every ten seconds.
#[derive(Debug, Default)]
pub(crate) struct RareWarning(LogLimiter<10>);

impl RareWarning {
    pub(crate) fn warn(&self, event: &str, reason: &str) {
        if self.0.permit().is_some() {
            warn(event, reason);
        }
    }
}
