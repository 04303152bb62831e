//! A client that posts prepared JSON over HTTP/1.1, to blixard-rpc and to axum.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::{Caller, Case, caller, expect};
use crate::{Outcome, messages::shapes::Shape};

/// Returns the path of the method that echoes a shape.
pub(crate) fn path(shape: Shape) -> String {
    format!("/width.message.Width/Echo{shape:?}")
}

/// Opens a connection for each call in flight. Each call sends `json`.
pub(crate) async fn prepare(case: &Case, url: &str, json: Bytes) -> Outcome<Caller> {
    let (host, mut idle) = (url.trim_start_matches("http://"), Vec::new());
    for _ in 0..case.in_flight {
        let socket = TcpStream::connect(host).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection);
        idle.push(sender);
    }
    let sent_bytes = json.len();
    let request = Request::post(path(case.shape))
        .header(header::HOST, host)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(json))?;
    let client = (Arc::new(Mutex::new(idle)), request);
    Ok(caller(client, move |(idle, request)| async move {
        let sender = idle.lock().ok().and_then(|mut idle| idle.pop());
        let mut sender = sender.ok_or("no connection is idle")?;
        sender.ready().await?;
        let response = sender.send_request(request).await?;
        let is_ok = response.status().is_success();
        let received_bytes = response.collect().await?.to_bytes().len();
        idle.lock()
            .map_err(|_| "a caller has panicked")?
            .push(sender);
        // The entries of a map may have another order.
        expect(is_ok && received_bytes == sent_bytes)
    }))
}
