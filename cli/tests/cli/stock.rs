//! An unmodified tonic server with the four shapes of the test service, and with the old version of reflection.

use std::{convert::Infallible, net::SocketAddr};

use blixard_rpc::schema::file_descriptor_set;
use futures_util::{TryStreamExt as _, stream};
use tonic::{
    Request, Response, Status, Streaming,
    server::Grpc,
    service::Routes,
    transport::{Server, server::TcpIncoming},
};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::service::ProbeService;

pub(crate) fn start() -> SocketAddr {
    let files = file_descriptor_set(&[ProbeService::descriptor()]).unwrap();
    let reflection = tonic_reflection::server::Builder::configure()
        .register_file_descriptor_set(files)
        .build_v1alpha()
        .unwrap();
    let routes = Routes::from(axum::Router::new().fallback_service(service_fn(answer)))
        .add_service(reflection);
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap();
    tokio::spawn(
        Server::builder()
            .add_routes(routes)
            .serve_with_incoming(incoming),
    );
    address
}

/// prost encodes a scalar as a message with that value in field 1. `Greet` returns the key of the caller.
async fn answer(
    request: axum::extract::Request,
) -> Result<http::Response<tonic::body::Body>, Infallible> {
    let greet = async |it: Request<String>| {
        Ok(Response::new(
            it.metadata()
                .get("blixard-peer")
                .unwrap()
                .to_str()
                .unwrap()
                .to_owned(),
        ))
    };
    let count = async |it: Request<u32>| {
        Ok(Response::new(stream::iter(
            (0..=it.into_inner()).rev().map(Ok),
        )))
    };
    let sum = async |it: Request<Streaming<i64>>| {
        Ok(Response::new(
            it.into_inner()
                .try_collect::<Vec<_>>()
                .await?
                .iter()
                .sum::<i64>(),
        ))
    };
    let talk = async |it: Request<Streaming<String>>| Ok(Response::new(it.into_inner()));
    Ok(match request.uri().path().rsplit('/').next().unwrap() {
        "Greet" => {
            Grpc::new(ProstCodec::default())
                .unary(service_fn(greet), request)
                .await
        }
        "Count" => {
            Grpc::new(ProstCodec::default())
                .server_streaming(service_fn(count), request)
                .await
        }
        "Sum" => {
            Grpc::new(ProstCodec::default())
                .client_streaming(service_fn(sum), request)
                .await
        }
        "Talk" => {
            Grpc::new(ProstCodec::default())
                .streaming(service_fn(talk), request)
                .await
        }
        _ => Status::unimplemented("").into_http(),
    })
}
