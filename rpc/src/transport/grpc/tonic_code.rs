//! Runs unmodified services and clients of tonic on any transport.
//!
//! Both directions convert between calls and HTTP messages with the code of the gRPC transport, but
//! without a connection.

use std::{convert::Infallible, error::Error as _, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryFutureExt as _};
use http::HeaderMap;
use tonic::{body::Body, server::NamedService};
use tower::{BoxError, Service, ServiceExt as _, service_fn};

use super::{
    client::Grpc,
    protocol::status,
    server::{GrpcService, TonicService, answer_by_tonic},
    tonic_client::LikeTonic,
};
use crate::{
    call::Channel,
    message::{Status, causes},
    middleware::relay::Relay,
    server::Router,
};

impl Router {
    /// Adds an unmodified service of tonic, with its interceptors, on all transports.
    ///
    /// The extensions of its requests contain the [`Peer`](crate::Peer) and the
    /// [`Session`](crate::peers::Session) of the caller, the values of
    /// [`set_http_extension`](crate::call::Request::set_http_extension), and over gRPC the addresses and
    /// certificates, as in tonic's server. The layers, the limits and the migration
    /// of the router apply. Its methods are known only by their paths, so metrics count them
    /// together, and reflection describes them only if tonic's reflection is added too.
    ///
    /// # Panics
    /// Panics if the router already has a service with the same name.
    #[must_use]
    #[track_caller]
    pub fn add_tonic<S, B>(self, service: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<B>, Error = Infallible>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Future: Send,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let call = move |request| {
            let answer = service.clone().oneshot(request);
            answer.map_ok(|response| response.map(Body::new)).boxed()
        };
        self.add_by_name(S::NAME, hosted(Arc::new(call)))
    }
}

/// The channel of a tonic client, as in `GreeterClient<TonicChannel>`. See [`Channel::into_tonic`].
pub type TonicChannel = GrpcService<Relay>;

impl Channel {
    /// Converts the channel for an unmodified client of tonic:
    /// `GreeterClient::new(connect(ticket).await?.into_tonic())`.
    ///
    /// Methods are known only by their paths, so no call counts as idempotent. A
    /// [`CallPolicy`](crate::middleware::CallPolicy) enables retries.
    #[must_use]
    pub fn into_tonic(self) -> TonicChannel {
        GrpcService::new(Relay::new(Self::new(LikeTonic { inner: self })))
    }
}

/// Keeps the code, the message, the metadata and the details, within the limits of a status on the
/// network. The code `OK` becomes `UNKNOWN`.
///
/// The status may be the error of a tonic client, so its metadata is sent on only after [`Status::with_metadata`]. A message that
/// tonic has taken from the source error stays in the log of the server.
impl From<tonic::Status> for Status {
    fn from(mut from: tonic::Status) -> Self {
        let mut headers = HeaderMap::new();
        // Fails only for values that tonic itself has encoded, after the code was added.
        let _ = from.add_header(&mut headers);
        let read = status::read(&headers).and_then(Result::err);
        let mut converted = read
            .unwrap_or_else(|| Self::unknown(from.message()))
            .with_accepted()
            .held();
        if from.source().is_none() {
            return converted;
        }
        if causes(&from)
            .skip(1)
            .any(|cause| from.message().contains(&cause.to_string()))
        {
            converted = converted.into_private();
        }
        // `Debug` of tonic's status shows the values.
        from.metadata_mut().clear();
        converted.with_source(from)
    }
}

/// Keeps what a caller would receive: the code, the message, the metadata and the details, within the limits of a status on the
/// network. The text of a foreign error goes to the log, and the error of one of this crate's clients loses the metadata of its server.
impl From<Status> for tonic::Status {
    fn from(from: Status) -> Self {
        // A handler may return this status, so it must not say that no handler has run.
        let (from, mut headers) = (from.with_accepted().back_to_tonic(), HeaderMap::new());
        status::write(&from, &mut headers);
        Self::from_header_map(&headers).unwrap_or_else(|| Self::unknown(from.for_peer().message()))
    }
}

/// The relay recognizes single messages, which iroh sends much faster than streams.
fn hosted(service: Arc<TonicService>) -> Channel {
    let service = service_fn(move |request| answer_by_tonic(service(request)));
    Channel::new(Relay::new(Grpc::in_process(service)))
}
