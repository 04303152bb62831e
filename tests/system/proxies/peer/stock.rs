//! Unmodified tonic: its `Channel` with default settings, as generated clients use it.

use std::{
    error::Error as _,
    iter::successors,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use futures_util::stream;
use h2::Reason;
use http::uri::PathAndQuery;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::{
    load::{Client, Held, Method, PATIENCE, TEXT},
    serve::LONG,
};

pub(crate) struct Stock(Channel);

/// Codec of a message whose field 1 is a text. This is how prost encodes a `String`.
type Texts = ProstCodec<String, String>;

impl Client for Stock {
    fn new(address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        Self(endpoint.expect("an address").connect_lazy())
    }

    async fn call(&self, method: Method) -> Result<Held, String> {
        loop {
            let was_read = Arc::default();
            return match self.answer(method, Arc::clone(&was_read)).await {
                Ok((text, held)) if text == TEXT => Ok(held),
                Ok((text, _)) => Err(format!("answered {text:?}")),
                Err(status) if was_not_sent(&status, was_read.load(SeqCst)) => continue,
                Err(status) => Err(format!("{:?}: {}", status.code(), status.message())),
            };
        }
    }
}

/// Returns whether tonic has not sent the call, because the connection had received a GOAWAY frame. Other libraries then use another
/// connection, but tonic leaves that to its users. This happens with every server: with tonic's own server it affects about one of 200
/// calls during a shutdown.
///
/// If the frame arrives between hyper's check of the connection and the opening of the stream, the error is the GOAWAY itself. A call that was
/// sent has the same error if a server ends the connection without a warning. That is a failure; `was_read` tells the two apart.
fn was_not_sent(status: &Status, was_read: bool) -> bool {
    let is_go_away = successors(status.source(), |&error| error.source())
        .filter_map(|error| error.downcast_ref::<h2::Error>())
        .any(|it| it.is_go_away() && it.is_remote() && it.reason() == Some(Reason::NO_ERROR));
    (is_go_away && !was_read)
        || (status.code() == Code::Cancelled && status.message() == "operation was canceled")
}

impl Stock {
    /// Makes the call, and sets `was_read` when tonic reads its message.
    async fn answer(
        &self,
        method: Method,
        was_read: Arc<AtomicBool>,
    ) -> Result<(String, Held), Status> {
        let mut client = Grpc::new(self.0.clone());
        let ready = client.ready().await;
        ready.map_err(|error| Status::unavailable(format!("not ready: {error}")))?;
        // tonic's `unary` and `server_streaming` also turn their message into such a stream.
        let mut request = Request::new(stream::once(async move {
            was_read.store(true, SeqCst);
            TEXT.to_owned()
        }));
        request.set_timeout(PATIENCE);
        let path = |path| PathAndQuery::from_static(path);
        let texts = Texts::default();
        Ok(match method {
            Method::Say => {
                let response =
                    client.client_streaming(request, path("/proxied.v1.Echo/Say"), texts);
                (response.await?.into_inner(), None)
            }
            Method::Slowly => {
                let response =
                    client.client_streaming(request, path("/proxied.v1.Echo/Slowly"), texts);
                (response.await?.into_inner(), None)
            }
            Method::Listen => {
                let path = path("/proxied.v1.Echo/Listen");
                let response = client.streaming(request, path, texts).await?;
                let mut stream = response.into_inner();
                let first = stream.message().await?.unwrap_or_default();
                (first, Some(Box::new(stream) as _))
            }
            Method::Refuse => {
                let path = path("/proxied.v1.Echo/Refuse");
                match client.client_streaming(request, path, texts).await {
                    Err(status) if status.message() == TEXT.repeat(LONG) => (TEXT.into(), None),
                    ended => (ended?.into_inner(), None),
                }
            }
        })
    }
}
