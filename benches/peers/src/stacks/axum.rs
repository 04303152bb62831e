//! axum with serde_json, the rival for JSON over HTTP/1.1.

use axum::{Router, routing::post};
use bytes::Bytes;
use http::StatusCode;
use serde::{Serialize, de::DeserializeOwned};
use tokio::net::TcpListener;

use crate::{
    Outcome,
    messages::shapes::{Shape, for_shapes, pb},
    net::Net,
    workloads::width::{Caller, Case, json},
};

/// Starts the server, and returns its URL.
pub(crate) async fn start() -> Outcome<String> {
    let listener = TcpListener::bind(Net::LOOPBACK.bind()).await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, routes()).into_future());
    Ok(url)
}

pub(crate) async fn prepare(case: &Case, url: &str) -> Outcome<Caller> {
    json::prepare(case, url, request(case)?.into()).await
}

macro_rules! service {
    ($($shape:ident $method:ident),*) => {
        fn routes() -> Router {
            Router::new()$(.route(&json::path(Shape::$shape), post(answer::<pb::$shape>)))*
        }

        /// Returns the message of a case as serde_json writes it.
        fn request(case: &Case) -> serde_json::Result<Vec<u8>> {
            match case.shape {
                $(Shape::$shape => serde_json::to_vec(&case.message::<pb::$shape>()),)*
            }
        }
    };
}

for_shapes!(service);

async fn answer<M: Serialize + DeserializeOwned>(body: Bytes) -> Result<Vec<u8>, StatusCode> {
    let message = serde_json::from_slice::<M>(&body);
    let response = message.and_then(|message| serde_json::to_vec(&message));
    response.map_err(|_| StatusCode::BAD_REQUEST)
}
