//! A tonic server and a tonic client with a codec that leaves messages as bytes, as proxies use it.

use std::{
    convert::Infallible,
    task::{Context as TaskContext, Poll},
};

use blixard_harness::net::soon;
use blixard_rpc::{Channel, Context, Streaming, transport::grpc::GrpcConnector};
use bytes::{Buf, BufMut, Bytes};
use tonic::{
    Request, Response, Status,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::BoxFuture,
    server::{NamedService, StreamingService, UnaryService},
};

use crate::transport::grpc::interop::{
    host,
    service::{Depot, DepotClient, Item, Keeper, sample},
};

#[derive(Clone, Copy, Default)]
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(input.copy_to_bytes(input.remaining())))
    }
}

/// Responds to every method with its requests.
#[derive(Clone)]
struct EchoBytes;

impl NamedService for EchoBytes {
    const NAME: &'static str = "interop.v1.Depot";
}

impl UnaryService<Bytes> for EchoBytes {
    type Response = Bytes;
    type Future = BoxFuture<Response<Bytes>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        Box::pin(async move { Ok(Response::new(request.into_inner())) })
    }
}

impl StreamingService<Bytes> for EchoBytes {
    type Response = Bytes;
    type ResponseStream = tonic::Streaming<Bytes>;
    type Future = BoxFuture<Response<Self::ResponseStream>, Status>;

    fn call(&mut self, request: Request<tonic::Streaming<Bytes>>) -> Self::Future {
        Box::pin(async move { Ok(Response::new(request.into_inner())) })
    }
}

impl tower_service::Service<http::Request<Body>> for EchoBytes {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut TaskContext<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(async move {
            let mut grpc = tonic::server::Grpc::new(BytesCodec);
            Ok(match request.uri().path() {
                "/interop.v1.Depot/Keep" => grpc.unary(Self, request).await,
                _ => grpc.streaming(Self, request).await,
            })
        })
    }
}

#[tokio::test]
async fn our_client_calls_a_server_with_a_bytes_codec() {
    let address = host::serve_with_tonic(EchoBytes).await;
    let dialled = GrpcConnector::new().dial(&address.into()).await.unwrap();
    let client = DepotClient::new(Channel::new(dialled));
    let kept = soon(async { client.keep(&Context::background(), sample("a")).await });
    assert_eq!(kept.await.unwrap(), sample("a"));
    let sent = [sample("a"), Item::default()];
    let back = soon(async {
        let back = client.trade(Streaming::from_iter(sent.clone())).await?;
        back.collect().await
    });
    assert_eq!(back.await.unwrap(), sent);
}

#[tokio::test]
async fn a_client_with_a_bytes_codec_calls_our_server() {
    let server = host::serve(Keeper::default()).await;
    let channel = host::channel(server.local_addr().unwrap()).await;
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static("/interop.v1.Depot/Spell");
    // The request wraps the number 7 in a protobuf message, and the response wraps a text.
    let request = Request::new(Bytes::from_static(&[8, 7]));
    let response = soon(grpc.unary(request, path, BytesCodec)).await.unwrap();
    assert_eq!(response.into_inner(), &b"\x0a\x08number 7"[..]);
}
