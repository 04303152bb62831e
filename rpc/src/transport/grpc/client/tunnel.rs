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
        Ok((Some(200..300), stream)) => Ok(stream),
        Ok((Some(status), _)) => Err(proxy.refusal(status)),
        Ok((None, _)) => Err(format!("{proxy} does not answer with HTTP")),
        Err(error) => Err(format!("{proxy} cannot be reached: {}", error.kind())),
    }
}

/// Reads the head of the response byte by byte, because the server's first frame can follow it. The `Tunnel` of
/// hyper-util would discard that frame, and the status of a refusal.
async fn status(stream: &mut (impl AsyncRead + Unpin)) -> Option<u16> {
    let mut head = Vec::new();
    while head.len() < MAX_HEAD_BYTES {
        head.push(stream.read_u8().await.ok()?);
        // The first byte exposes most other protocols.
        if head.len() == 1 || head.ends_with(b"\n") {
            let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
            let mut response = httparse::Response::new(&mut headers);
            let mut parser = httparse::ParserConfig::default();
            parser
                .allow_multiple_spaces_in_response_status_delimiters(true)
                .ignore_invalid_headers_in_responses(true);
            if parser
                .parse_response(&mut response, &head)
                .ok()?
                .is_complete()
            {
                return response.code;
            }
        }
    }
    None
}

const MAX_HEADERS: usize = 128;

const MAX_HEAD_BYTES: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_head_of_a_response_is_read() {
        let endless = format!("HTTP/1.1 200 OK\r\n{}", "a: b\r\n".repeat(3000));
        for (answer, expected) in [
            (
                "HTTP/1.0 200 Connection established\r\nVia: x\r\n\r\nrest",
                Some(200),
            ),
            ("HTTP/1.1 407\n\nrest", Some(407)),
            ("HTTP/1.1 200 OK\r\n", None),
            ("HTTP/1.1 fine\r\n\r\n", None),
            ("SSH-2.0\r\n\r\n", None),
            (&(endless + "\r\n"), None),
        ] {
            let mut rest = answer.as_bytes();
            assert_eq!(status(&mut rest).await, expected, "{answer:.40}");
            assert!(expected.is_none() || rest == b"rest");
        }
    }
}
