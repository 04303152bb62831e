//! [`Refusals`]: servers that were reached, but not called because of a certificate or a key.

use std::{collections::HashMap, fmt::Display, hash::Hash, sync::Mutex, time::Duration};

use tokio::time::Instant;

use crate::platform::{lock, text::OneLine};

/// Reasons why servers were not called, by server. Tasks that connect in the background report no errors, and the cause may be an attack, so
/// that each reason is logged.
#[derive(Debug)]
pub(super) struct Refusals<S>(Mutex<HashMap<S, Refusal>>);

#[derive(Debug)]
struct Refusal {
    reason: String,
    logged: Instant,
}

impl<S> Default for Refusals<S> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<S: Clone + Display + Eq + Hash> Refusals<S> {
    /// Records the result of an attempt to connect: the reason if a certificate or a key was refused, or `None`.
    pub(super) fn note(&self, server: &S, reason: Option<String>) {
        let mut refusals = lock(&self.0);
        let Some(reason) = reason else {
            refusals.remove(server);
            return;
        };
        let now = Instant::now();
        let known = refusals.get(server);
        let is_logged = known.is_some_and(|it| {
            let interval = if it.reason == reason {
                REPEAT_INTERVAL
            } else {
                LOG_INTERVAL
            };
            now.saturating_duration_since(it.logged) < interval
        });
        let logged = known.map_or(now, |it| it.logged);
        if refusals.len() >= MAX_REFUSALS && !refusals.contains_key(server) {
            refusals.clear();
        }
        let refusal = Refusal {
            logged: if is_logged { logged } else { now },
            reason: reason.clone(),
        };
        refusals.insert(server.clone(), refusal);
        drop(refusals);
        if !is_logged {
            tracing::warn!(peer = %OneLine(server), "no calls are sent to a server: {}", OneLine(&reason));
        }
    }

    /// Returns the reason why the last attempt was refused, if it was.
    pub(super) fn of(&self, server: &S) -> Option<String> {
        let refusals = lock(&self.0);
        refusals.get(server).map(|it| it.reason.clone())
    }
}

/// Minimum interval between log messages about one server.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Interval at which the same reason is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Maximum number of servers. When it is reached, all reasons are forgotten.
const MAX_REFUSALS: usize = 1024;

#[cfg(test)]
mod tests {
    use std::{io, io::Read as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reason_is_logged_once_an_hour() {
        let (mut log, writer) = io::pipe().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(writer));
        let logs = tracing::subscriber::set_default(subscriber.finish());
        let (refusals, server) = (Refusals::default(), "https://a:1");
        for (after, reason) in [
            (0, Some("first")),
            (1, Some("first")),
            (1, Some("second")),
            (60, Some("third")),
            (3599, Some("third")),
            (1, Some("third")),
            (1, None),
            (1, Some("third")),
        ] {
            tokio::time::advance(Duration::from_secs(after)).await;
            refusals.note(&server, reason.map(str::to_owned));
            assert_eq!(refusals.of(&server).as_deref(), reason);
        }
        drop(logs);
        let mut lines = String::new();
        log.read_to_string(&mut lines).unwrap();
        let logged: Vec<_> = lines.lines().map(|it| it.split(' ').next_back()).collect();
        assert_eq!(logged.len(), 4, "{lines}");
        assert!(
            lines.contains("https://a:1") && !lines.contains("second"),
            "{lines}"
        );
    }
}
