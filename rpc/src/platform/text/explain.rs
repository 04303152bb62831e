//! Reasons for failed connections and sockets, in the same words on all transports.

use std::time::Duration;

use super::one_line::OneLine;
use crate::platform::print_warning;

/// Describes a peer that has not answered in time.
pub(crate) fn no_answer(limit: Duration) -> String {
    let unit = if limit == Duration::from_secs(1) {
        "second"
    } else {
        "seconds"
    };
    format!(
        "the peer did not answer within {} {unit}; is it running, and is its address right?",
        limit.as_secs_f32()
    )
}

/// Describes why an address cannot be bound.
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) fn not_bound(address: std::net::SocketAddr, error: &std::io::Error) -> String {
    use std::io::ErrorKind;

    let (ip, port) = (address.ip(), address.port());
    match error.kind() {
        ErrorKind::AddrInUse => {
            format!("port {port} is in use; stop the other program, or choose another port")
        }
        ErrorKind::AddrNotAvailable => format!("{ip} is not an address of this machine"),
        ErrorKind::PermissionDenied => {
            format!("this user may not open port {port}; choose another port above 1023")
        }
        _ => format!("{address}: {error}"),
    }
}

/// Warns of a setting or a fault that the operator should correct. Programs without a log also show the warning.
pub(crate) fn warn(reason: &str) {
    if tracing::enabled!(tracing::Level::WARN) {
        tracing::warn!("{}", OneLine(reason));
    } else {
        print_warning(&OneLine(reason).to_string());
    }
}
