//! gRPC's interoperability tests of compression, with the part of `grpc.testing.TestService` that they need. Names and numbers are from
//! [`messages.proto`](https://github.com/grpc/grpc/blob/master/src/proto/grpc/testing/messages.proto), and the cases from [their
//! descriptions](https://github.com/grpc/grpc/blob/master/doc/interop-test-descriptions.md).

use blixard_harness::net::{dial, serve, soon};
use blixard_rpc::{
    Channel, Code, Context, Layer as _, Memory, Result, Router, Status, Streaming,
    call::Encoding,
    iroh_service, message,
    transport::grpc::{Compression, Grpc, GrpcConnector, GrpcServer, GrpcService},
};
use bytes::Bytes;
use tokio_stream::wrappers::TcpListenerStream;

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct BoolValue {
    #[tag(1)]
    value: bool,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Payload {
    #[tag(2)]
    body: Bytes,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct SimpleRequest {
    #[tag(2)]
    response_size: i32,
    #[tag(3)]
    payload: Option<Payload>,
    #[tag(6)]
    response_compressed: Option<BoolValue>,
    #[tag(8)]
    expect_compressed: Option<BoolValue>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct SimpleResponse {
    #[tag(1)]
    payload: Option<Payload>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct StreamingInputCallRequest {
    #[tag(1)]
    payload: Option<Payload>,
    #[tag(2)]
    expect_compressed: Option<BoolValue>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct StreamingInputCallResponse {
    #[tag(1)]
    aggregated_payload_size: i32,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct ResponseParameters {
    #[tag(1)]
    size: i32,
    #[tag(3)]
    compressed: Option<BoolValue>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct StreamingOutputCallRequest {
    #[tag(2)]
    response_parameters: Vec<ResponseParameters>,
    #[tag(3)]
    payload: Option<Payload>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct StreamingOutputCallResponse {
    #[tag(1)]
    payload: Option<Payload>,
}

#[iroh_service(package = "grpc.testing")]
trait TestService {
    async fn unary_call(&self, cx: &Context, request: SimpleRequest) -> Result<SimpleResponse>;
    async fn streaming_input_call(
        &self,
        cx: &Context,
        requests: Streaming<StreamingInputCallRequest>,
    ) -> Result<StreamingInputCallResponse>;
    async fn streaming_output_call(
        &self,
        cx: &Context,
        request: StreamingOutputCallRequest,
    ) -> Result<Streaming<StreamingOutputCallResponse>>;
    async fn full_duplex_call(
        &self,
        cx: &Context,
        requests: Streaming<StreamingOutputCallRequest>,
    ) -> Result<Streaming<StreamingOutputCallResponse>>;
}

fn zeros(size: i32) -> Option<Payload> {
    let body = vec![0; usize::try_from(size).unwrap()].into();
    Some(Payload { body })
}

fn size(payload: Option<&Payload>) -> i32 {
    payload.map_or(0, |payload| payload.body.len() as i32)
}

fn bool_value(value: bool) -> Option<BoolValue> {
    Some(BoolValue { value })
}

/// Implements the server features `UnaryCall`, `StreamingInputCall`, `StreamingOutputCall`, `CompressedRequest` and `CompressedResponse`.
#[derive(Clone)]
struct TestServer;

fn expect(cx: &Context, compressed: Option<&BoolValue>) -> Result<()> {
    match compressed {
        Some(BoolValue { value: true }) if !cx.request_was_compressed() => {
            Err(Status::invalid_argument("the request is not compressed"))
        }
        Some(BoolValue { value: false }) if cx.request_was_compressed() => {
            Err(Status::invalid_argument("the request is compressed"))
        }
        _ => Ok(()),
    }
}

fn answers(
    cx: &Context,
    parameters: Vec<ResponseParameters>,
) -> Streaming<StreamingOutputCallResponse> {
    let cx = cx.clone();
    Streaming::from_iter(parameters.into_iter().map(move |parameters| {
        if let Some(compressed) = parameters.compressed {
            cx.compress_response(compressed.value);
        }
        let payload = zeros(parameters.size);
        StreamingOutputCallResponse { payload }
    }))
}

impl TestService for TestServer {
    async fn unary_call(&self, cx: &Context, request: SimpleRequest) -> Result<SimpleResponse> {
        expect(cx, request.expect_compressed.as_ref())?;
        if let Some(compressed) = request.response_compressed {
            cx.compress_response(compressed.value);
        }
        let payload = zeros(request.response_size);
        Ok(SimpleResponse { payload })
    }

    async fn streaming_input_call(
        &self,
        cx: &Context,
        mut requests: Streaming<StreamingInputCallRequest>,
    ) -> Result<StreamingInputCallResponse> {
        let mut aggregated_payload_size = 0;
        while let Some(request) = requests.next().await {
            let request = request?;
            expect(cx, request.expect_compressed.as_ref())?;
            aggregated_payload_size += size(request.payload.as_ref());
        }
        Ok(StreamingInputCallResponse {
            aggregated_payload_size,
        })
    }

    async fn streaming_output_call(
        &self,
        cx: &Context,
        request: StreamingOutputCallRequest,
    ) -> Result<Streaming<StreamingOutputCallResponse>> {
        Ok(answers(cx, request.response_parameters))
    }

    async fn full_duplex_call(
        &self,
        cx: &Context,
        mut requests: Streaming<StreamingOutputCallRequest>,
    ) -> Result<Streaming<StreamingOutputCallResponse>> {
        let mut parameters = Vec::new();
        while let Some(request) = requests.next().await {
            parameters.extend(request?.response_parameters);
        }
        Ok(answers(cx, parameters))
    }
}

/// A client that chooses for each message whether to compress it.
struct Client {
    client: TestServiceClient,
    compression: Compression,
    /// Whether the transport of the client supports compression.
    compresses: bool,
}

impl Client {
    fn new(channel: Channel, compresses: bool) -> Self {
        let compression = Compression::new();
        Self {
            client: TestServiceClient::new(Channel::new(compression.layer(channel))),
            compression,
            compresses,
        }
    }

    async fn unary(&self, compress: bool, request: SimpleRequest) -> Result<i32> {
        self.compression.compress_request(compress);
        let cx = Context::background();
        let response = soon(self.client.unary_call(&cx, request)).await?;
        Ok(size(response.payload.as_ref()))
    }

    async fn input(&self, requests: Vec<(bool, StreamingInputCallRequest)>) -> Result<i32> {
        let compression = self.compression.clone();
        let requests = requests.into_iter().map(move |(compress, request)| {
            compression.compress_request(compress);
            request
        });
        let (cx, requests) = (Context::background(), Streaming::from_iter(requests));
        let response = soon(self.client.streaming_input_call(&cx, requests)).await?;
        Ok(response.aggregated_payload_size)
    }
}

/// Runs a test with each encoding, each server and each client that support compression, and with the transports that do not.
async fn check(test: impl AsyncFn(&Client)) {
    for encoding in Encoding::ALL {
        let router = || Router::new().add(TestServiceServer::new(TestServer));
        let ours = GrpcServer::new(router().compress(*encoding))
            .bind("127.0.0.1:0")
            .await
            .unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tonics = listener.local_addr().unwrap();
        let service =
            GrpcService::new(TestServiceServer::new(TestServer)).send_compressed(&[*encoding]);
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        for address in [ours.local_addr().unwrap(), tonics] {
            let connector = GrpcConnector::new();
            let dialled = connector.dial(&address.into()).await.unwrap();
            test(&Client::new(
                Channel::new(dialled).compress(*encoding),
                true,
            ))
            .await;
            let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
            let channel = Grpc::new(endpoint.unwrap().connect().await.unwrap());
            let channel = Channel::new(channel.send_compressed(*encoding));
            test(&Client::new(channel, true)).await;
        }
    }
    let router = Router::new().add(TestServiceServer::new(TestServer));
    let memory = Channel::new(Memory::new(router.clone()));
    test(&Client::new(memory, false)).await;
    let server = serve(router).await;
    test(&Client::new(Channel::new(dial(&server).await), false)).await;
}

#[tokio::test]
async fn client_compressed_unary() {
    check(async |client| {
        let request = |expected| SimpleRequest {
            response_size: 314_159,
            payload: zeros(271_828),
            expect_compressed: bool_value(expected),
            ..SimpleRequest::default()
        };
        let probe = client.unary(false, request(true)).await.unwrap_err();
        assert_eq!(probe.code(), Code::InvalidArgument, "{probe:?}");
        let expected = client.compresses;
        assert_eq!(
            client.unary(true, request(expected)).await.unwrap(),
            314_159
        );
        assert_eq!(client.unary(false, request(false)).await.unwrap(), 314_159);
        // A message that compression does not make smaller is still compressed if the client asks for it.
        let small = SimpleRequest {
            expect_compressed: bool_value(expected),
            ..SimpleRequest::default()
        };
        assert_eq!(client.unary(true, small).await.unwrap(), 0);
    })
    .await;
}

#[tokio::test]
async fn server_compressed_unary() {
    check(async |client| {
        for response_size in [314_159, 0] {
            for compressed in [true, false] {
                let request = SimpleRequest {
                    response_size,
                    payload: zeros(271_828),
                    response_compressed: bool_value(compressed),
                    ..SimpleRequest::default()
                };
                assert_eq!(client.unary(true, request).await.unwrap(), response_size);
                let was = client.compression.response_was_compressed();
                assert_eq!(was, compressed && client.compresses);
            }
        }
    })
    .await;
}

#[tokio::test]
async fn client_compressed_streaming() {
    check(async |client| {
        let request = |size, expected| StreamingInputCallRequest {
            payload: zeros(size),
            expect_compressed: bool_value(expected),
        };
        let probe = client.input(vec![(false, request(27_182, true))]).await;
        let probe = probe.unwrap_err();
        assert_eq!(probe.code(), Code::InvalidArgument, "{probe:?}");
        let expected = client.compresses;
        let requests = vec![
            (true, request(27_182, expected)),
            (false, request(45_904, false)),
        ];
        assert_eq!(client.input(requests).await.unwrap(), 73_086);
        // Small messages are ready together. Each message is still sent as the client chose.
        let requests = (0..100)
            .map(|number| (number % 3 == 0, request(10, expected && number % 3 == 0)))
            .collect();
        assert_eq!(client.input(requests).await.unwrap(), 1_000);
    })
    .await;
}

#[tokio::test]
async fn server_compressed_streaming() {
    check(async |client| {
        let cx = Context::background();
        let answers = [(31_415, true), (92_653, false)];
        let small = (0..100).map(|number| (number, number % 3 == 0));
        for answers in [answers.to_vec(), small.collect()] {
            let parameters = answers.iter().map(|(size, compressed)| ResponseParameters {
                size: *size,
                compressed: bool_value(*compressed),
            });
            let request = StreamingOutputCallRequest {
                response_parameters: parameters.collect(),
                payload: None,
            };
            let requests = Streaming::from_iter([request.clone()]);
            for mut responses in [
                soon(client.client.streaming_output_call(&cx, request))
                    .await
                    .unwrap(),
                soon(client.client.full_duplex_call(&cx, requests))
                    .await
                    .unwrap(),
            ] {
                for (expected, compressed) in &answers {
                    let response = soon(responses.next()).await.unwrap().unwrap();
                    assert_eq!(size(response.payload.as_ref()), *expected);
                    let was = client.compression.response_was_compressed();
                    assert_eq!(was, *compressed && client.compresses, "{expected}");
                }
                assert!(soon(responses.next()).await.is_none());
            }
        }
    })
    .await;
}
