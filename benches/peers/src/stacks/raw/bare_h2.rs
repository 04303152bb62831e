//! A server of h2 with a task for each call, which returns the body of each request. It has no limits,
//! routes or codecs.

use bytes::Bytes;
use h2::{
    RecvStream,
    server::{self, SendResponse},
};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header::CONTENT_TYPE};
use tokio::net::{TcpListener, TcpStream};

use crate::{Outcome, net::Net};

/// Starts the server, and returns its URL.
pub(crate) async fn bare_h2() -> Outcome<(String, ())> {
    let listener = TcpListener::bind(Net::LOOPBACK.bind()).await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    Ok((url, ()))
}

async fn serve(stream: TcpStream) -> Outcome<()> {
    stream.set_nodelay(true)?;
    let mut connection = server::Builder::new()
        .initial_connection_window_size(1 << 24)
        .handshake(stream)
        .await?;
    while let Some((request, respond)) = connection.accept().await.transpose()? {
        tokio::spawn(echo(request.into_body(), respond));
    }
    Ok(())
}

async fn echo(mut body: RecvStream, mut respond: SendResponse<Bytes>) -> Outcome<()> {
    let mut message = Bytes::new();
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        message = if message.is_empty() {
            chunk
        } else {
            [message, chunk].concat().into()
        };
    }
    let head = Response::builder()
        .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
        .body(())?;
    let mut stream = respond.send_response(head, false)?;
    stream.send_data(message, false)?;
    Ok(stream.send_trailers(HeaderMap::from_iter([(
        STATUS,
        HeaderValue::from_static("0"),
    )]))?)
}

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
