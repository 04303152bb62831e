//! A client of HTTP that works like a browser or like curl.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Request, Response, Version};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

pub(crate) const VERSIONS: [Version; 2] = [Version::HTTP_11, Version::HTTP_2];

/// Creates a request from a line such as `GET /`.
pub(crate) fn request(line: &str, headers: &[(&str, &str)], body: &str) -> Request<Full<Bytes>> {
    let (method, path) = line.split_once(' ').unwrap();
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |it, (name, value)| {
        it.header(*name, value.as_bytes())
    });
    request.body(body.to_owned().into()).unwrap()
}

/// Sends a request on a new connection. The host is the address, unless the request names another.
pub(crate) async fn send(
    address: SocketAddr,
    version: Version,
    mut request: Request<Full<Bytes>>,
) -> Response<Incoming> {
    let socket = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let own = address.to_string().parse().unwrap();
    let host = request.headers_mut().remove("host").unwrap_or(own);
    if version == Version::HTTP_11 {
        request.headers_mut().insert("host", host);
        let (mut sender, connection) = conn::http1::handshake(socket).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        return sender.send_request(request).await.unwrap();
    }
    let uri = format!("http://{}{}", host.to_str().unwrap(), request.uri());
    *request.uri_mut() = uri.parse().unwrap();
    let handshake = conn::http2::handshake(TokioExecutor::new(), socket);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    sender.send_request(request).await.unwrap()
}

/// Returns the status and the body of the response.
pub(crate) async fn fetch(
    address: SocketAddr,
    version: Version,
    request: Request<Full<Bytes>>,
) -> (u16, String) {
    let (head, body) = send(address, version, request).await.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (
        head.status.as_u16(),
        String::from_utf8_lossy(&body).into_owned(),
    )
}

pub(crate) async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    fetch(
        address,
        Version::HTTP_11,
        request(&format!("GET {path}"), &[], ""),
    )
    .await
}
