//! Explains the errors of iroh in plain words.

use std::net::SocketAddr;

use iroh::endpoint::{
    BindError, ConnectError, ConnectWithOptsError, ConnectingError, ConnectionError,
    TransportErrorCode,
};

use crate::platform::text::not_bound;

/// Returns the reason why a peer could not be dialled.
pub(super) fn explain_dial(error: &ConnectError) -> String {
    let known = match error {
        ConnectError::Connect { source, .. } => before_handshake(source),
        error => connection_error(error).and_then(in_handshake),
    };
    known.map_or_else(|| format!("{error:#}"), str::to_owned)
}

/// Returns whether a process at the peer's address has refused the handshake.
pub(super) fn is_answer(error: &ConnectError) -> bool {
    matches!(
        connection_error(error),
        Some(ConnectionError::TransportError(_) | ConnectionError::ConnectionClosed(_))
    )
}

/// Returns whether this side has ended the handshake because of a violation of QUIC.
pub(super) fn is_violation(error: &ConnectError) -> bool {
    matches!(
        connection_error(error),
        Some(ConnectionError::TransportError(it)) if it.code == TransportErrorCode::PROTOCOL_VIOLATION
    )
}

const fn connection_error(error: &ConnectError) -> Option<&ConnectionError> {
    match error {
        ConnectError::Connection { source, .. }
        | ConnectError::Connecting {
            source: ConnectingError::ConnectionError { source, .. },
            ..
        } => Some(source),
        _ => None,
    }
}

/// Returns the reason why an endpoint could not be bound to `address`.
pub(crate) fn explain_bind(error: &BindError, address: Option<SocketAddr>) -> String {
    match (error, address) {
        (BindError::Sockets { source, .. }, Some(address)) => not_bound(address, source),
        _ => format!("{error:#}"),
    }
}

/// Returns whether the server has refused to begin the handshake.
pub(super) fn is_refusal(error: &ConnectError) -> bool {
    matches!(connection_error(error), Some(ConnectionError::ConnectionClosed(close)) if close.error_code == TransportErrorCode::CONNECTION_REFUSED)
}

fn before_handshake(error: &ConnectWithOptsError) -> Option<&'static str> {
    Some(match error {
        ConnectWithOptsError::NoAddress { .. } => {
            "no address is known for this key; use the peer's ticket, or let the peer publish its address, and give the client the same lookup (`address_lookup`, `local_network`)"
        }
        ConnectWithOptsError::SelfConnect { .. } => {
            "this is the caller's own key; give the client a key of its own, or connect through the running server"
        }
        ConnectWithOptsError::EndpointClosed { .. } => "the local endpoint was shut down",
        _ => return None,
    })
}

fn in_handshake(error: &ConnectionError) -> Option<&'static str> {
    Some(match error {
        ConnectionError::TransportError(error)
            if error.code == TransportErrorCode::crypto(UNKNOWN_CA) =>
        {
            "another key answers at this address; get a new ticket, or start the server with its previous key"
        }
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL) =>
        {
            "the peer answers, but does not serve blixard-rpc"
        }
        ConnectionError::ConnectionClosed(close)
            if close.error_code == TransportErrorCode::CONNECTION_REFUSED =>
        {
            "the peer refused the connection; it may be shutting down"
        }
        ConnectionError::TimedOut => {
            "the peer did not answer; is it running, and is its address right?"
        }
        _ => return None,
    })
}

/// TLS alert with which iroh rejects an unexpected key (RFC 8446, section 6).
const UNKNOWN_CA: u8 = 48;
/// TLS alert of a server that does not know the ALPN.
const NO_APPLICATION_PROTOCOL: u8 = 120;
