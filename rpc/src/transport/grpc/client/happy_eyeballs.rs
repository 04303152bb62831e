//! [`first`]: connects to the first of several addresses that responds, according to [RFC 8305](https://www.rfc-editor.org/rfc/rfc8305)
//! ("Happy Eyeballs").

use std::{error::Error as StdError, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

type Error = Box<dyn StdError + Send + Sync>;

/// Time without progress after which the next address is tried in parallel. The RFC recommends 250 ms.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Reports the progress of a connection attempt.
#[derive(Clone)]
pub(crate) struct Progress(Arc<Notify>);

impl Progress {
    /// Reports that the peer has responded. The attempt may need further responses.
    pub(crate) fn made(&self) {
        self.0.notify_one();
    }
}

/// Opens a connection to the first address that responds. Slower attempts are dropped.
///
/// # Errors
/// Returns the errors of all addresses if every attempt has failed.
pub(crate) async fn first<T, F>(
    addresses: Vec<SocketAddr>,
    open: impl Fn(SocketAddr, Progress) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut addresses = interleave_families(addresses).into_iter().peekable();
    let progress = Progress(Arc::new(Notify::new()));
    let mut attempts = FuturesUnordered::new();
    let mut failures: Vec<(SocketAddr, Error)> = Vec::new();
    let mut delay = pin!(sleep(ATTEMPT_DELAY));
    let mut is_due = true;
    loop {
        if is_due && let Some(address) = addresses.next() {
            let attempt = open(address, progress.clone());
            attempts.push(async move { (address, attempt.await) });
            delay.as_mut().reset(Instant::now() + ATTEMPT_DELAY);
        }
        is_due = select! {
            ended = attempts.next() => match ended {
                Some((_, Ok(connection))) => return Ok(connection),
                Some((address, Err(error))) => {
                    failures.push((address, error));
                    true
                }
                None => return Err(combine(failures)),
            },
            () = delay.as_mut(), if addresses.peek().is_some() => true,
            () = progress.0.notified() => {
                delay.as_mut().reset(Instant::now() + ATTEMPT_DELAY);
                false
            }
        };
    }
}

/// Orders the addresses so that IPv4 and IPv6 alternate. If one of the two does not work at all, it costs only one delay.
fn interleave_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first_is_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (mut one, mut other): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| address.is_ipv6() == first_is_v6);
    let mut all = Vec::with_capacity(one.len() + other.len());
    let (mut one, mut other) = (one.drain(..), other.drain(..));
    loop {
        let pair = (one.next(), other.next());
        if pair == (None, None) {
            return all;
        }
        all.extend(pair.0);
        all.extend(pair.1);
    }
}

/// Combines the errors of all addresses.
fn combine(mut failures: Vec<(SocketAddr, Error)>) -> Error {
    if failures.len() == 1
        && let Some((_, error)) = failures.pop()
    {
        return error;
    }
    if failures.is_empty() {
        return "its host name has no address".into();
    }
    let messages: Vec<String> = failures
        .iter()
        .map(|(address, error)| format!("{address}: {error}"))
        .collect();
    messages.join("; ").into()
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::Mutex};

    use super::*;

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split(' ')
            .map(|host| format!("{host}:1").parse().unwrap())
            .collect()
    }

    /// Connects to simulated addresses, whose last number determines their behaviour. Returns the address that responded, the elapsed
    /// milliseconds, and the number of attempts.
    async fn check(text: &str) -> (Result<String, String>, u128, usize) {
        let tried = Mutex::new(0);
        let began = Instant::now();
        let opened = first(addresses(text), |address, progress| {
            *tried.lock().unwrap() += 1;
            async move {
                match address.ip().to_string().rsplit(['.', ':']).next().unwrap() {
                    "1" => Ok(address.ip().to_string()),
                    "2" => Err("refused".into()),
                    "3" => pending().await,
                    // Each step takes less than the delay.
                    "4" => {
                        for _ in 0..5 {
                            sleep(Duration::from_millis(200)).await;
                            progress.made();
                        }
                        Ok(address.ip().to_string())
                    }
                    // Accepts the connection and then sends nothing.
                    _ => {
                        progress.made();
                        pending().await
                    }
                }
            }
        })
        .await;
        let tried = *tried.lock().unwrap();
        let opened = opened.map_err(|error| error.to_string());
        (opened, began.elapsed().as_millis(), tried)
    }

    #[tokio::test(start_paused = true)]
    async fn dead_addresses_cost_a_moment_each() {
        let ok = |text: &str| Ok(text.to_owned());
        assert_eq!(check("10.0.0.1 10.1.0.1").await, (ok("10.0.0.1"), 0, 1));
        assert_eq!(check("10.0.0.2 10.1.0.1").await, (ok("10.1.0.1"), 0, 2));
        assert_eq!(check("10.0.0.3 10.1.0.1").await, (ok("10.1.0.1"), 250, 2));
        assert_eq!(check("10.0.0.5 10.1.0.1").await, (ok("10.1.0.1"), 250, 2));
        assert_eq!(check("10.0.0.4 10.1.0.1").await, (ok("10.0.0.4"), 1000, 1));
        let (refused, after, tried) = check("10.0.0.2 10.1.0.2").await;
        assert_eq!((after, tried), (0, 2));
        assert_eq!(
            refused.unwrap_err(),
            "10.0.0.2:1: refused; 10.1.0.2:1: refused"
        );
        assert_eq!(check("10.0.0.2").await.0, Err("refused".to_owned()));
    }

    #[test]
    fn families_take_turns() {
        let sorted = interleave_families(addresses("[::1] [::2] [::3] 10.0.0.1 10.0.0.2"));
        assert_eq!(sorted, addresses("[::1] 10.0.0.1 [::2] 10.0.0.2 [::3]"));
    }
}
