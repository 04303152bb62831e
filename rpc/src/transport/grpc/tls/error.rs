//! [`TlsError`]: explains why a TLS handshake has failed, and suggests a solution.

use std::{
    error::Error as StdError,
    fmt, io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::{
    AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible,
    pki_types::UnixTime,
};

use crate::call::observe::Side;

/// Maximum number of certificate names that an error lists.
const MAX_NAMES: usize = 4;

/// A TLS error with an explanation. The source is the error of rustls.
#[derive(Debug)]
pub(crate) struct TlsError {
    message: String,
    source: Error,
}

impl TlsError {
    /// Explains why a handshake has failed.
    pub(crate) fn of_handshake(side: Side, error: io::Error) -> io::Error {
        if error.kind() != io::ErrorKind::UnexpectedEof {
            return Self::explain(side, error);
        }
        let message = match side {
            Side::Client => {
                "the server closed the connection during the TLS handshake; does it speak TLS, and support the kind of key of the certificates?"
            }
            Side::Server => "the client closed the connection during the TLS handshake",
        };
        io::Error::new(error.kind(), message)
    }

    /// Explains an error of a TLS stream. Errors of the underlying connection are returned unchanged.
    pub(crate) fn explain(side: Side, error: io::Error) -> io::Error {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        let Some(source) = inner.cloned() else {
            return error;
        };
        let message = explanation(side, &source);
        let kind = match &source {
            Error::InvalidCertificate(_)
            | Error::AlertReceived(
                AlertDescription::CertificateRequired
                | AlertDescription::NoCertificate
                | AlertDescription::UnknownCA
                | AlertDescription::CertificateExpired
                | AlertDescription::BadCertificate
                | AlertDescription::UnsupportedCertificate
                | AlertDescription::CertificateRevoked
                | AlertDescription::CertificateUnknown
                | AlertDescription::AccessDenied,
            ) => io::ErrorKind::PermissionDenied,
            _ => error.kind(),
        };
        io::Error::new(kind, Self { message, source })
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl StdError for TlsError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&self.source)
    }
}

fn explanation(side: Side, error: &Error) -> String {
    let (us, peer) = match side {
        Side::Client => (side, Side::Server),
        Side::Server => (side, Side::Client),
    };
    match error {
        Error::InvalidCertificate(error) => refused(peer, error),
        Error::NoCertificatesPresented => format!("the {peer} sent no certificate"),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => match side {
            Side::Client => "the server does not speak TLS; call it at an http address".into(),
            Side::Server => "the client does not speak TLS".into(),
        },
        Error::PeerIncompatible(PeerIncompatible::NoSignatureSchemesInCommon) => format!(
            "the {peer} does not support the kind of key that the {us} has; ECDSA on P-256 works with every implementation"
        ),
        Error::NoApplicationProtocol => format!("the {peer} does not speak HTTP/2 over TLS"),
        Error::AlertReceived(alert) => match alert {
            AlertDescription::CertificateRequired | AlertDescription::NoCertificate => match side {
                Side::Client => {
                    "the server requires a certificate of the client, and none was sent; set one with ClientTls::mutual, or, if one is set, choose a kind of key that the server supports, such as ECDSA on P-256"
                        .into()
                }
                Side::Server => "the client requires a certificate".into(),
            },
            AlertDescription::UnknownCA => format!(
                "the {peer} refuses the certificate of the {us}: it does not trust the authority that issued it"
            ),
            AlertDescription::CertificateExpired => format!(
                "the {peer} refuses the certificate of the {us}: it has expired, or is not valid yet; renew it, and check the clocks of both machines"
            ),
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied => {
                format!("the {peer} refuses the certificate of the {us} ({alert:?})")
            }
            AlertDescription::HandshakeFailure
            | AlertDescription::InsufficientSecurity
            | AlertDescription::ProtocolVersion => format!(
                "the {peer} supports no version, cipher or signature algorithm of TLS that the {us} offers ({alert:?})"
            ),
            AlertDescription::NoApplicationProtocol => {
                format!("the {peer} does not speak HTTP/2 over TLS")
            }
            _ => format!("the {peer} ended the TLS handshake ({alert:?})"),
        },
        _ => format!("the TLS handshake failed: {error}"),
    }
}

/// Explains why the certificate of `owner` was rejected.
pub(crate) fn refused(owner: Side, error: &CertificateError) -> String {
    let whose = format!("the certificate of the {owner}");
    match error {
        CertificateError::UnknownIssuer => format!(
            "{whose} was issued by an authority that is not trusted; is the certificate of that authority among the trusted ones, and does the {owner} send the intermediate ones?"
        ),
        CertificateError::BadSignature => format!(
            "{whose} was not signed by the authority that it names; was that authority created anew under the same name?"
        ),
        CertificateError::ExpiredContext { time, not_after } => {
            format!(
                "{whose} expired {} ago; renew it, or correct the clock of this machine",
                between(*not_after, *time)
            )
        }
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "{whose} is not valid yet, but in {}; is the clock right?",
            between(*time, *not_before)
        ),
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let expected = expected.to_str();
            // A URI is not an address that a client can dial.
            let presented: Vec<_> = presented.iter().filter(|it| !is_uri(it)).collect();
            let names: Vec<_> = presented
                .iter()
                .take(MAX_NAMES)
                .map(|it| name(it))
                .collect();
            let more = if presented.len() > MAX_NAMES {
                ", .."
            } else {
                ""
            };
            match &*names {
                [] => format!(
                    "{whose} has no subjectAltName with a host name or an address, and {expected} must be in it"
                ),
                names => format!(
                    "{whose} is for {}{more}, and not for {expected}; dial one of its names, issue a certificate that contains {expected}, or set the expected name with ClientTls::server_name",
                    names.join(", ")
                ),
            }
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            format!("{whose} is not for a {owner}, by its extendedKeyUsage")
        }
        CertificateError::Other(OtherError(error)) => match error.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => format!(
                "{whose} is a CA certificate (CA:TRUE), as self-signed certificates often are; create a certificate with basicConstraints=CA:FALSE, or let clients trust this very certificate of their server"
            ),
            Some(webpki::Error::UnsupportedCertVersion) => format!(
                "{whose} has no extensions (it is not of version 3); create one with a subjectAltName"
            ),
            _ => format!("{whose} cannot be used: {error}"),
        },
        _ => format!("{whose} is not valid: {error}"),
    }
}

/// Returns whether a connection has failed because one side refuses the certificate of the other.
///
/// The kind decides, because `h2` drops the source of the errors of its connection.
pub(crate) fn is_certificate_refusal(error: &(dyn StdError + 'static)) -> bool {
    let of_socket = error
        .downcast_ref()
        .or_else(|| error.downcast_ref::<h2::Error>()?.get_io());
    of_socket.is_some_and(|it| it.kind() == io::ErrorKind::PermissionDenied)
}

/// Returns the time between two instants in the largest suitable unit.
fn between(from: UnixTime, to: UnixTime) -> String {
    let seconds = Duration::from_secs(to.as_secs().saturating_sub(from.as_secs())).as_secs();
    let (count, unit) = match seconds {
        172_800.. => (seconds / 86_400, "days"),
        7_200.. => (seconds / 3_600, "hours"),
        120.. => (seconds / 60, "minutes"),
        _ => (seconds, "seconds"),
    };
    format!("{count} {unit}")
}

fn is_uri(presented: &str) -> bool {
    presented.starts_with("UniformResourceIdentifier(")
}

/// Extracts the name from rustls' debug format, such as `DnsName("localhost")`.
fn name(presented: &str) -> &str {
    let inner = presented
        .split_once('(')
        .map_or(presented, |(_, rest)| rest);
    inner.trim_end_matches(')').trim_matches('"')
}

/// A TLS stream that explains its errors. With TLS 1.3, a client learns only after the handshake that the server has rejected its
/// certificate.
#[derive(Debug)]
pub(crate) struct Explained<S> {
    pub(super) stream: S,
}

impl<S: AsyncRead + Unpin> Explained<S> {
    /// Explains why a write has failed. A peer that rejects the connection sends an alert before it closes the connection. The alert may
    /// therefore be available to read while the write reports only a closed connection.
    fn why<T>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Poll::Ready(Err(error)) = written else {
            return written;
        };
        let mut buffer = [0; 1];
        let read = Pin::new(&mut self.stream).poll_read(cx, &mut ReadBuf::new(&mut buffer));
        let error = match read {
            Poll::Ready(Err(reason)) => reason,
            _ => error,
        };
        Poll::Ready(Err(TlsError::explain(Side::Client, error)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Explained<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, out);
        polled.map_err(|error| TlsError::explain(Side::Client, error))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Explained<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.why(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.why(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = Pin::new(&mut self.stream).poll_flush(cx);
        self.why(cx, written)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// A TLS stream whose peer has sent an alert and closed the connection.
    struct Refused;

    impl AsyncRead for Refused {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let alert = Error::AlertReceived(AlertDescription::UnknownCA);
            Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, alert)))
        }
    }

    impl AsyncWrite for Refused {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn a_write_that_fails_tells_the_reason_of_the_peer() {
        let mut stream = Explained { stream: Refused };
        for error in [
            stream.write_all(b"PRI").await.unwrap_err(),
            stream.flush().await.unwrap_err(),
        ] {
            let says = "the server refuses the certificate of the client";
            assert!(error.to_string().contains(says), "{error}");
        }
    }
}
