//! [`TestBed`]: the environment of a test case: a client that is connected to the handlers of the suite.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
};

use bytes::BytesMut;

use super::{
    harness::Connected,
    plan::{PLAN, Plan},
    service::{ConformanceClient, ConformanceServer, ConformanceService},
    subject::{Handlers, Subject},
};
use crate::{
    CallOptions, Context, Message, Router,
    call::{Body, Dispatch, Layer, Request, Response},
    message::{Codec, Result, Status, length_prefix::length_prefix_bytes},
    platform::lock,
};

/// A test case.
pub(super) type Case = for<'a> fn(&'a TestBed) -> Pin<Box<dyn Future<Output = ()> + 'a>>;

/// Environment of a test case.
pub(super) struct TestBed {
    pub(super) client: ConformanceClient,
    pub(super) subject: Arc<Subject>,
    pub(super) connected: Connected,
    /// A context that belongs to no call.
    pub(super) cx: Context,
    seen: CodecRecorder,
}

impl TestBed {
    pub(super) async fn new(connect: impl AsyncFnOnce(Router) -> Connected) -> Self {
        let (subject, seen) = (Subject::new(), CodecRecorder::default());
        let router = Router::new()
            .add(ConformanceServer::new(Handlers(Arc::clone(&subject))))
            .layer(seen.clone());
        let connected = connect(router).await;
        let client = ConformanceClient::new(connected.channel.clone());
        subject.set_client(Some(client.clone()));
        Self {
            client,
            subject,
            connected,
            cx: Context::background(),
            seen,
        }
    }

    /// Returns a client whose calls are handled according to `plan`.
    pub(super) fn plan(&self, plan: Plan) -> ConformanceClient {
        self.planned(self.subject.add_plan(plan))
    }

    /// Returns a client whose calls are handled according to the plan with this number.
    pub(super) fn planned(&self, plan: usize) -> ConformanceClient {
        self.client
            .with(CallOptions::new().metadata(PLAN, plan.to_string()))
    }

    /// Creates a request for direct use with the channel. The client, with its deadline and limits, is not involved.
    pub(super) fn request(&self, method: &str, plan: Plan, message: &impl Message) -> Request {
        let mut bytes = BytesMut::new();
        message
            .encode(self.connected.codec, &mut bytes)
            .expect("what the suite sends can be encoded");
        let method = ConformanceService::descriptor()
            .method(method)
            .expect("the suite calls its own methods");
        let mut request = Request::new(method, self.connected.codec, Body::one(bytes.freeze()));
        request
            .metadata
            .append(PLAN, self.subject.add_plan(plan).to_string())
            .expect("a number is text");
        request
    }

    /// Returns the length of `data` for which the encoded message has exactly `message_bytes`.
    pub(super) fn data_bytes(&self, message_bytes: usize) -> usize {
        match self.connected.codec {
            // In postcard, the message consists of the data only.
            Codec::Postcard => message_bytes,
            // In protobuf, a tag and the length precede the data.
            Codec::Protobuf => (0..message_bytes)
                .rev()
                .find(|&bytes| 1 + length_prefix_bytes(bytes) + bytes <= message_bytes)
                .expect("the limits of the suite have room for a tag and a length"),
        }
    }

    /// Returns the codecs of all received calls, in order.
    pub(super) fn codecs(&self) -> Vec<Codec> {
        lock(&self.seen.0).clone()
    }

    /// Checks that the connection still works.
    pub(super) async fn still_works(&self) {
        let data = bytes::Bytes::from_static(b"still here");
        let answer = super::probe::soon("a call after all that", async {
            use super::service::Conformance;
            self.client.echo(data.clone()).await
        });
        assert_eq!(answer.await.expect("the next call works"), data);
    }
}

impl Drop for TestBed {
    fn drop(&mut self) {
        self.subject.set_client(None);
    }
}

/// A server layer that records the codecs of received calls. It ignores calls to other services, such as health checks of the channel.
#[derive(Clone, Debug, Default)]
struct CodecRecorder(Arc<Mutex<Vec<Codec>>>);

impl Layer for CodecRecorder {
    type Dispatch<D: Dispatch> = Recording<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Recording<D> {
        Recording(inner, self.clone())
    }
}

struct Recording<D>(D, CodecRecorder);

impl<D: Dispatch> Dispatch for Recording<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if request.method.descriptor().is_some() {
            lock(&self.1.0).push(request.codec);
        }
        self.0.dispatch(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.0)
    }
}

/// Checks the code of a failed call, and that its message contains `says`.
#[track_caller]
pub(super) fn check(status: &Status, code: crate::Code, says: &str) {
    assert_eq!(status.code(), code, "{status}");
    assert!(
        status.message().contains(says),
        "{status:?} should say {says:?}"
    );
}
