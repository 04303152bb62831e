//! Opens a TCP connection through an HTTP proxy, with the method `CONNECT` (RFC 9110, section 9.3.6).

use std::net::SocketAddr;

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, lookup_host},
};

use crate::platform::Proxy;

/// Returns the addresses of the proxy.
pub(super) async fn addresses(proxy: &Proxy) -> Result<Vec<SocketAddr>, String> {
    let uri = proxy.intercept.uri();
    if uri.scheme_str() != Some("http") {
        return Err(format!(
            "{proxy} needs TLS, which gRPC does not support for proxies; use its http:// address"
        ));
    }
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let found = lookup_host((host, uri.port_u16().unwrap_or(80))).await;
    found
        .map(Iterator::collect)
        .map_err(|error| format!("{proxy} has no address: {error}"))
}

/// Connects to the proxy at `address`, and asks it for a tunnel to `destination`, a host with a port.
pub(super) async fn open(
    proxy: &Proxy,
    address: SocketAddr,
    destination: &str,
) -> Result<TcpStream, String> {
    let mut request = format!("CONNECT {destination} HTTP/1.1\r\nHost: {destination}\r\n");
    if let Some(credentials) = proxy.intercept.basic_auth().and_then(|it| it.to_str().ok()) {
        request = format!("{request}Proxy-Authorization: {credentials}\r\n");
    }
    request += "\r\n";
    let opened = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        std::io::Result::Ok((status(&mut stream).await, stream))
    };
    match opened.await {
        Ok((Ok(200..300), stream)) => Ok(stream),
        Ok((Ok(status), _)) => Err(proxy.refusal(status)),
        Ok((Err(HeadError::NotHttp), _)) => Err(format!("{proxy} does not answer with HTTP")),
        Ok((Err(HeadError::TooLarge), _)) => Err(format!(
            "{proxy} answers with a head above the limit of {} KiB; let it send fewer headers",
            MAX_HEAD_BYTES / 1024
        )),
        Err(error) => Err(format!("{proxy} cannot be reached: {}", error.kind())),
    }
}

/// Reads the head of the response byte by byte, because the server's first frame can follow it. The `Tunnel` of
/// hyper-util would discard that frame, and the status of a refusal.
pub(super) async fn status(stream: &mut (impl AsyncRead + Unpin)) -> Result<u16, HeadError> {
    let (mut line, mut code) = (Vec::new(), None);
    for _ in 0..MAX_HEAD_BYTES {
        line.push(stream.read_u8().await.map_err(|_| HeadError::NotHttp)?);
        match (code, &line[..]) {
            // The first byte exposes most other protocols.
            (None, [_] | [.., b'\n']) => code = parse_status_line(&line)?,
            // Interim responses precede the final response (RFC 9110, section 15.2).
            (Some(100 | 102..200), b"\n" | b"\r\n") => code = None,
            (Some(code), b"\n" | b"\r\n") => return Ok(code),
            // No header affects the tunnel.
            _ => {}
        }
        if line.ends_with(b"\n") {
            line.clear();
        }
    }
    Err(HeadError::TooLarge)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum HeadError {
    /// The head is malformed or incomplete.
    NotHttp,
    /// The head exceeds [`MAX_HEAD_BYTES`].
    TooLarge,
}

/// Returns the status, or `None` for an empty line and for the first byte of a valid line.
fn parse_status_line(line: &[u8]) -> Result<Option<u16>, HeadError> {
    let mut response = httparse::Response::new(&mut []);
    httparse::ParserConfig::default()
        .allow_multiple_spaces_in_response_status_delimiters(true)
        .parse_response(&mut response, line)
        .map_err(|_| HeadError::NotHttp)?;
    Ok(response.code)
}

/// Maximum size of the status line, the headers and the empty line after them.
pub(super) const MAX_HEAD_BYTES: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use super::{HeadError::*, *};

    #[tokio::test]
    async fn only_the_head_of_a_response_is_read() {
        let many = format!("HTTP/1.1 200 OK\r\n{}\r\nrest", "a: b\r\n".repeat(2000));
        let sized = |bytes: usize| format!("{:b<1$}\n\nrest", "HTTP/1.1 200\na: ", bytes - 2);
        for (answer, expected) in [
            (
                "HTTP/1.0 200 Connection established\r\nVia: x\r\n\r\nrest",
                Ok(200),
            ),
            (
                "HTTP/1.1 100\r\n\r\nHTTP/1.1 103\na: b\n\nHTTP/1.1 200\n\nrest",
                Ok(200),
            ),
            (&"HTTP/1.1 100\n\n".repeat(2000), Err(TooLarge)),
            ("HTTP/1.1 407\n\nrest", Ok(407)),
            ("\r\nHTTP/1.1  200  OK\r\nno header\r\n\r\nrest", Ok(200)),
            ("HTTP/1.1 200 OK\r\n", Err(NotHttp)),
            ("HTTP/1.1 fine\r\n\r\n", Err(NotHttp)),
            ("SSH-2.0\r\n\r\n", Err(NotHttp)),
            (&"x".repeat(MAX_HEAD_BYTES + 1), Err(NotHttp)),
            (&many, Ok(200)),
            (&sized(MAX_HEAD_BYTES), Ok(200)),
            (&sized(MAX_HEAD_BYTES + 1), Err(TooLarge)),
        ] {
            let mut rest = answer.as_bytes();
            assert_eq!(status(&mut rest).await, expected, "{answer:.40}");
            assert!(expected.is_err() || rest == b"rest");
        }
    }
}
