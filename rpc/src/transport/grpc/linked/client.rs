//! The client's side of a link: it opens all streams.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use h2::{client::SendRequest, ext::Protocol};
use http::{HeaderValue, Method, Request, Uri, header, uri::Authority};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    control::Control,
    halves::{Halves, Input, halves},
    link::{CONTENT_TYPE, Http2Link, Kind, MAX_SPARE_STREAMS, PROTOCOL, Shared, Side},
};
use crate::{
    call::Peer,
    platform::{Handle, lock},
    transport::{
        grpc::http2::{ReceiveBuffer, RecvBody},
        link::{Broken, Connection, LivenessConfig},
    },
};

pub(crate) type LinkedConnection = Connection<Http2Link<Client>>;

pub(crate) struct Client {
    send: SendRequest<Bytes>,
    authority: Authority,
    /// The streams that the server allows. `h2` would queue any number of them.
    places: Arc<Semaphore>,
    /// In the order in which the server uses them.
    spares: Mutex<VecDeque<Halves<Bytes>>>,
    runtime: Handle,
}

/// Asks a server that allows the extended CONNECT for a link. Returns `None` if the server means another protocol, such as WebSocket.
pub(crate) async fn request_link(
    mut send: SendRequest<Bytes>,
    receive_buffer: &Arc<ReceiveBuffer>,
    (authority, user_agent): (Authority, Option<HeaderValue>),
    name: String,
) -> Option<LinkedConnection> {
    let mut request = request(Method::CONNECT, &authority, Kind::Both);
    request.extensions_mut().insert(Protocol::from(PROTOCOL));
    let headers = request.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    headers.extend(user_agent.map(|value| (header::USER_AGENT, value)));
    let (response, control) = send.send_request(request, false).ok()?;
    let response = receive_buffer.response(response).await.ok()?;
    if response.headers().get(header::CONTENT_TYPE)? != CONTENT_TYPE {
        return None;
    }
    let body = RecvBody::response(response.into_body(), receive_buffer);
    // The stream of `control` has a place too.
    let streams = send.current_max_send_streams().saturating_sub(1);
    let link = Http2Link(Arc::new(Shared {
        side: Client {
            send,
            authority,
            places: Arc::new(Semaphore::new(streams.min(Semaphore::MAX_PERMITS))),
            spares: Mutex::default(),
            runtime: Handle::current(),
        },
        control: Control::new(control, body, receive_buffer),
        peer: Peer::Unknown,
        name,
    }));
    // The pings of HTTP/2 watch the server. Unlike those of a lane, they tell a busy child from a dead one.
    let without_pings = LivenessConfig {
        interval: Duration::MAX,
        ..LivenessConfig::default()
    };
    let connection = Connection::new(link, without_pings);
    // The first call can then use postcard. If the hello is late, calls use protobuf until it arrives.
    let _ = connection.hello().await;
    Some(connection)
}

fn request(method: Method, authority: &Authority, kind: Kind) -> Request<()> {
    let uri = Uri::builder()
        .scheme(http::uri::Scheme::HTTP)
        .authority(authority.clone())
        .path_and_query(http::uri::PathAndQuery::from_static(kind.path()));
    let mut request = Request::new(());
    *request.method_mut() = method;
    *request.uri_mut() = uri.build().expect("the URI has all three parts");
    request
}

impl Shared<Client> {
    async fn open(&self, kind: Kind) -> Result<Halves<Bytes>, Broken> {
        tokio::select! {
            biased;
            Ok(place) = Arc::clone(&self.side.places).acquire_owned() => self.open_in(place, kind),
            end = self.control.ended() => Err(end),
        }
    }

    fn open_in(&self, place: OwnedSemaphorePermit, kind: Kind) -> Result<Halves<Bytes>, Broken> {
        let Self { side, control, .. } = self;
        let request = request(Method::POST, &side.authority, kind);
        let opened = side.send.clone().send_request(request, kind == Kind::Spare);
        let (response, send) = opened.map_err(|error| {
            control
                .end()
                .unwrap_or_else(|| Broken::Lost(error.to_string()))
        })?;
        let head = Input::Head(Box::pin(control.receive_buffer.response(response)));
        let mut halves = halves(control, send, head, Some((place, side.runtime.clone())));
        halves.0.has_ended = kind == Kind::Spare;
        Ok(halves)
    }

    /// Waits until the server uses a spare stream. Each use adds two, so that only connections with large responses have several.
    async fn used_spare(&self) -> Result<Halves<Bytes>, Broken> {
        let oldest = lock(&self.side.spares).pop_front();
        let mut spare = match oldest {
            Some(spare) => spare,
            None => self.open(Kind::Spare).await?,
        };
        poll_fn(|cx| spare.1.poll_head(cx)).await?;
        let mut spares = lock(&self.side.spares);
        for _ in 0..2.min(MAX_SPARE_STREAMS - spares.len()) {
            if let Ok(place) = Arc::clone(&self.side.places).try_acquire_owned() {
                spares.extend(self.open_in(place, Kind::Spare));
            }
        }
        Ok(spare)
    }
}

impl Side for Client {
    type Data = Bytes;
    const IS_CLIENT: bool = true;

    async fn stream(link: &Shared<Self>, kind: Kind) -> Result<Halves<Bytes>, Broken> {
        if kind == Kind::Both {
            return link.open(kind).await;
        }
        loop {
            match link.used_spare().await {
                // The server has given up the response before its head had left.
                Err(Broken::Stream(_)) => {}
                // A later spare may have its response, although the link has ended.
                Err(_) if !lock(&link.side.spares).is_empty() => {}
                used => return used,
            }
        }
    }
}
