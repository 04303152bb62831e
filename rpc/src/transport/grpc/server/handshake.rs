//! [`accept`]: opens an accepted connection, from its first bytes to its first call.
//!
//! A connection waits for its first bytes, then for a permit to perform the handshakes, and then for a place among the served connections.
//! Each stage has its own limit, and connections over the limit wait. Before its first bytes, a connection occupies only a socket. A silent
//! client therefore takes no capacity from other clients.

use std::{future::Future, io, sync::Arc, time::Duration};

use tokio::{
    io::AsyncRead,
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

#[cfg(feature = "grpc-web")]
use super::http1;
use super::{
    caller::of_socket, connection::UNKNOWN_PEER, http2, refusal::refuse, shutdown::STALL_TIMEOUT,
    state::ServerState,
};
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::tls::ServerTls;
use crate::{
    call::{HttpCaller, Peer},
    platform::{self, text::OneLine},
    server::admission::{ClientGroup, Full, Open, PendingConnection, Permit, Refusal},
    transport::{
        grpc::{
            config::{GrpcConfig, PLACE_TIMEOUT},
            socket::{PathAuthority, Rewind},
            tcp::Tcp,
        },
        link::drain_begins,
        stream::Duplex,
    },
};

/// TLS configuration of a server.
#[derive(Clone, Default)]
pub(crate) struct Security {
    #[cfg(feature = "grpc-tls")]
    pub(crate) tls: Option<ServerTls>,
}

/// An accepted connection on its way through the stages.
struct Opening {
    shared: Arc<ServerState>,
    peer: Peer,
    socket: (HttpCaller, Option<Tcp>),
    pending: PendingConnection,
    open: Open,
}

/// Counts a connection as open, and starts its task.
pub(crate) fn accept(shared: &Arc<ServerState>, security: &Security, io: impl Duplex, peer: Peer) {
    let (shared, open) = (Arc::clone(shared), shared.admission.open());
    platform::spawn(run(shared, open, security.clone(), io, peer));
}

/// Takes a connection through all stages and serves it in a separate task.
async fn run(
    shared: Arc<ServerState>,
    open: Open,
    security: Security,
    io: impl Duplex,
    peer: Peer,
) {
    let (pending, evicted) = shared.pending_connections.add(ClientGroup::of(&peer));
    let tcp = Tcp::watch(&io, shared.max_silence(), 3);
    let opening = Opening {
        shared: Arc::clone(&shared),
        peer: peer.clone(),
        socket: (of_socket(&io, &peer), tcp),
        pending,
        open,
    };
    select! {
        begun = begin(opening, security, Rewind::new(io)) => if let Err(error) = begun {
            tracing::debug!(%peer, error = %OneLine(&error), "a connection ended before its first call");
        },
        Ok(()) = evicted => if let Some(left_out) = shared.refused_connections.permit() {
            tracing::warn!(
                %peer, limit = shared.pending_connections.max(), left_out,
                "closed a connection: too many connections wait for their first call, and more of them come from its address than from \
                 any other; \
                 the limit is MAX_WAITING_CONNECTIONS, or three quarters of the files that the process may open (ulimit -n)"
            );
        },
    }
}

async fn begin(
    opening: Opening,
    security: Security,
    mut io: Rewind<impl Duplex>,
) -> io::Result<()> {
    let mut server = opening.shared.admission.shutdown().0;
    let time_for_silence = Instant::now() + STALL_TIMEOUT;
    tokio::select! {
        // Bytes that have arrived take precedence over the shutdown.
        biased;
        first = first_bytes(&opening.shared, &mut io) => first?,
        () = shut_down(&mut server, Some(time_for_silence)) => return Err(was_shut_down()),
    }
    opening.pending.mark_active();
    select! {
        begun = shake_hands(opening, security, io) => begun,
        () = shut_down(&mut server, None) => Err(was_shut_down()),
    }
}

/// Waits for the first bytes of the client.
async fn first_bytes<I: AsyncRead + Unpin>(
    shared: &ServerState,
    io: &mut Rewind<I>,
) -> io::Result<()> {
    let limit = shared.config.handshake_timeout;
    if let Ok(first) = timeout(PLACE_TIMEOUT.min(limit), io.any()).await {
        return first;
    }
    if shared.admission.is_full() {
        return Err(io::Error::other(
            "the client has sent nothing, and the server has no room for another connection",
        ));
    }
    in_time(limit.saturating_sub(PLACE_TIMEOUT), io.any()).await
}

async fn shake_hands(
    opening: Opening,
    security: Security,
    io: Rewind<impl Duplex>,
) -> io::Result<()> {
    let Opening { shared, peer, .. } = &opening;
    let group = ClientGroup::of(peer);
    let max = group.max_handshakes(&shared.config);
    let handshake = shared.handshakes.acquire(group, max, None).await;
    #[cfg(feature = "grpc-tls")]
    if let Some(tls) = &security.tls {
        let accepted = in_time(shared.config.handshake_timeout, tls.accept(io));
        let (stream, certified) = accepted.await.inspect_err(|error| {
            let reason = format!("the TLS handshake has failed: {error}");
            shared.router.refused(peer, "grpc", &reason);
        })?;
        let mut opening = opening;
        opening.peer = certified.unwrap_or(opening.peer);
        opening.socket.0 = super::caller::with_tls(opening.socket.0, &stream);
        return take_place(opening, handshake, Rewind::new(stream)).await;
    }
    let Security { .. } = security;
    take_place(opening, handshake, io).await
}

/// Waits for a place among the served connections, and serves the connection. If no place becomes available, the client is told the reason.
async fn take_place(
    opening: Opening,
    handshake: Permit,
    mut io: Rewind<impl Duplex>,
) -> io::Result<()> {
    let (shared, peer) = (opening.shared, opening.peer);
    in_time(shared.config.handshake_timeout, io.preface()).await?;
    drop(handshake);
    let caller = shared.router.caller(&shared.admission, peer.clone());
    let place = match shared
        .admission
        .admit_connection(&ClientGroup::of(&peer), &caller)
        .await
    {
        Ok(place) => place,
        Err(Refusal { full, mut reason }) => {
            if full == Full::Unknown {
                reason = format!("{UNKNOWN_PEER} ({reason})");
            }
            if let Some(left_out) = shared.refused_connections.permit() {
                tracing::warn!(%peer, reason, left_out, "refused a connection");
            }
            shared.router.refused(&peer, "grpc", &reason);
            refuse(io, &reason).await;
            return Ok(());
        }
    };
    drop(opening.pending);
    let (socket, open) = (opening.socket, opening.open);
    #[cfg(feature = "grpc-web")]
    if shared.web.is_some() && !io.is_http2() {
        platform::spawn(async move {
            http1::serve(&shared, io, caller, socket.0).await;
            drop((place, shared, open));
        });
        return Ok(());
    }
    if !io.is_http2() {
        // The handshake fails, and its bytes show the client which protocol this port speaks.
        return Box::pin(http2::shake_hands(&shared, io, false))
            .await
            .map(drop);
    }
    // Clients of Unix sockets have no host name to send, and may send the path of the socket instead.
    let io = PathAuthority::new(io, matches!(peer, Peer::Unknown | Peer::Local { .. }));

    platform::spawn(async move {
        tracing::debug!(%peer, "a connection was opened");
        let result = http2::serve(&shared, io, caller, socket).await;
        tracing::debug!(%peer, ?result, "a connection ended");
        // A shutdown waits for `open`, and must not return while this task still holds the services.
        drop((place, shared, open));
    });
    Ok(())
}

/// Applies the time limit to a stage of the handshake.
async fn in_time<T>(limit: Duration, stage: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, stage).await.unwrap_or_else(|_| {
        Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the handshake took longer than GrpcConfig::handshake_timeout allows",
        ))
    })
}

/// Waits until the server shuts down and a connection without a call has no time left: at the end of the grace period, or at `at_most` if
/// that is earlier.
async fn shut_down(server: &mut watch::Receiver<Option<Instant>>, at_most: Option<Instant>) {
    let until = drain_begins(server).await;
    sleep_until(at_most.map_or(until, |at_most| at_most.min(until))).await;
}

fn was_shut_down() -> io::Error {
    io::Error::other("the server has shut down")
}

impl ClientGroup {
    /// Returns the maximum number of concurrent handshakes of the group. Peers have no certificate before the handshake.
    fn max_handshakes(&self, config: &GrpcConfig) -> usize {
        let max = match self {
            Self::Address(_) | Self::Identity(_) => config.max_handshakes_per_address,
            _ => config.max_handshakes,
        };
        // With a limit of zero, the server could not serve any connection.
        max.max(1)
    }
}
