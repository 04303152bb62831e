//! JSON over HTTP/1.1: the Connect protocol of blixard-rpc, and axum with serde_json. One client sends prepared text to both.

use std::sync::{Arc, Mutex};

use axum::routing::post;
use blixard_rpc::transcode::{Transcoder, descriptors, find_method};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use prost::Message as _;
use serde::{Serialize, de::DeserializeOwned};
use tokio::net::{TcpListener, TcpStream};

use super::{
    case::{Caller, Case, caller, expect},
    ours::with_messages::WidthService,
    shapes::{Shape, for_shapes, pb},
};
use crate::{Outcome, net::Net};

macro_rules! service {
    ($($shape:ident $method:ident),*) => {
        fn routes() -> axum::Router {
            axum::Router::new()$(.route(&path(Shape::$shape), post(answer::<pb::$shape>)))*
        }

        /// Returns the message of a case in protobuf, and as serde_json writes it.
        pub(super) fn encoded(case: &Case) -> Outcome<[Vec<u8>; 2]> {
            match case.shape {
                $(Shape::$shape => {
                    let message: pb::$shape = case.message();
                    Ok([message.encode_to_vec(), serde_json::to_vec(&message)?])
                })*
            }
        }
    };
}

for_shapes!(service);

fn path(shape: Shape) -> String {
    format!("/width.message.Width/Echo{shape:?}")
}

async fn answer<M: Serialize + DeserializeOwned>(body: Bytes) -> Result<Vec<u8>, StatusCode> {
    let message = serde_json::from_slice::<M>(&body);
    let response = message.and_then(|message| serde_json::to_vec(&message));
    response.map_err(|_| StatusCode::BAD_REQUEST)
}

pub(super) async fn start_axum() -> Outcome<String> {
    let listener = TcpListener::bind(Net::LOOPBACK.bind()).await?;
    let address = format!("http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, routes()).into_future());
    Ok(address)
}

pub(super) async fn prepare(case: &Case, url: &str, is_ours: bool) -> Outcome<Caller> {
    let ([protobuf, mut json], path) = (encoded(case)?, path(case.shape));
    if is_ours {
        let method = find_method(&descriptors(&[WidthService::descriptor()])?, &path);
        let input = method.ok_or("the service lacks the method")?.input();
        json = Transcoder::new(input).to_json(protobuf.into())?.into();
    }
    let (host, mut idle) = (url.trim_start_matches("http://"), Vec::new());
    for _ in 0..case.in_flight {
        let socket = TcpStream::connect(host).await?;
        socket.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(socket)).await?;
        tokio::spawn(connection);
        idle.push(sender);
    }
    let sent_bytes = json.len();
    let request = Request::post(path)
        .header(header::HOST, host)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(json)))?;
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
