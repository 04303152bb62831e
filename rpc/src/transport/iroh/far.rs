//! Tells a server that its client is far.
//!
//! A server chooses the windows of a connection before it can read the hello of TLS, which takes two packets with a post-quantum key.
//! A far client therefore offers [`FAR_ALPN`]. The server selects that ALPN as a sign that it has noted the address, and gives the next
//! handshake from there the settings of a far connection.

use std::{collections::VecDeque, sync::Mutex, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use iroh::{
    Endpoint, EndpointAddr,
    endpoint::{ConnectError, ConnectOptions, Connection, IncomingAddr},
};

use super::config::FAR_ALPN;
use crate::platform::{Instant, lock, sleep};

/// Dials another protocol of an [`IrohServer`](super::IrohServer), and asks for the windows and the congestion control of a far connection.
/// Connections for calls do this by themselves.
///
/// # Errors
/// Returns the error of the handshake.
pub async fn dial_far(
    endpoint: &Endpoint,
    (to, alpn): (&EndpointAddr, &[u8]),
    options: ConnectOptions,
) -> Result<Connection, ConnectError> {
    dial(endpoint, (to, alpn), options, true).await
}

/// Dials until the server has noted the client. With `saves_time`, the second handshake does not wait for the answer to the first.
pub(super) async fn dial(
    endpoint: &Endpoint,
    (to, alpn): (&EndpointAddr, &[u8]),
    options: ConnectOptions,
    saves_time: bool,
) -> Result<Connection, ConnectError> {
    let far = &options
        .clone()
        .with_additional_alpns(vec![FAR_ALPN.to_vec()]);
    let attempt = async |is_late: bool| -> Result<_, ConnectError> {
        if is_late {
            sleep(NOTING_TIME).await;
        }
        let mut connecting = endpoint
            .connect_with_opts(to.clone(), alpn, far.clone())
            .await?;
        if connecting.alpn().await.is_ok_and(|it| it == FAR_ALPN) {
            return Ok(None);
        }
        Ok(Some(connecting.await?))
    };
    let mut attempts = FuturesUnordered::from_iter(saves_time.then(|| attempt(true)));
    attempts.push(attempt(false));
    for _ in 0..MAX_STEPS {
        match attempts.next().await.transpose()? {
            Some(Some(connection)) => return Ok(connection),
            Some(None) => {}
            None => attempts.push(attempt(false)),
        }
    }
    // The address of the client changes with each handshake.
    drop(attempts);
    Ok(endpoint
        .connect_with_opts(to.clone(), alpn, options)
        .await?
        .await?)
}

/// The addresses from which a server expects the second handshake of a far client, oldest first.
#[derive(Default)]
pub(super) struct FarClients(Mutex<VecDeque<(Instant, IncomingAddr)>>);

impl FarClients {
    pub(super) fn note(&self, address: IncomingAddr) {
        let mut noted = lock(&self.0);
        if noted.len() == MAX_NOTED {
            noted.pop_front();
        }
        noted.push_back((Instant::now(), address));
    }

    /// Returns whether the address was noted, and forgets it.
    pub(super) fn take(&self, address: &IncomingAddr) -> bool {
        let mut noted = lock(&self.0);
        while noted
            .pop_front_if(|it| it.0.elapsed() > NOTED_TIME)
            .is_some()
        {}
        let at = noted.iter().position(|it| it.1 == *address);
        at.and_then(|at| noted.remove(at)).is_some()
    }
}

/// Lets a client make five handshakes, after which it accepts the settings of a near one.
const MAX_STEPS: usize = 9;

/// Time that a server usually needs to note a client. If it is slower, the client makes a third handshake.
const NOTING_TIME: Duration = Duration::from_millis(5);

/// Time for which a server waits for the second handshake.
const NOTED_TIME: Duration = Duration::from_secs(10);

/// Number of addresses above which a server forgets the oldest. It begins fewer handshakes within a round trip.
const MAX_NOTED: usize = 8192;
