//! The server's side of a link: [`ServedLink`] takes the streams of a connection, and serves their calls.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use h2::{ext::Protocol, server::SendResponse};
use http::{HeaderValue, Request, Response, header};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use super::{
    control::Control,
    halves::{Halves, Input, halves},
    link::{CONTENT_TYPE, Http2Link, Kind, MAX_SPARE_STREAMS, PROTOCOL, Shared, Side},
    unsent::Data,
};
use crate::{
    platform::{Instant, after, lock, spawn},
    server::Router,
    transport::{
        grpc::http2::{ReceiveBuffer, ReceivedBody as _, RecvBody},
        link::{
            self, Broken, CloseCode, Direction, Limits, Link as _, Peaks, ServedPeer, Services,
        },
    },
};

/// Returns the calls that a link may have on a connection with this limit on streams, or `None` if the limit is too low for a link.
pub(crate) fn max_linked_calls(max_streams: u32) -> Option<u32> {
    (max_streams >= 4 * STREAMS_WITHOUT_CALLS).then(|| max_streams - STREAMS_WITHOUT_CALLS)
}

/// Streams for the control, the lanes, the spares, and the small and the critical calls that a client makes beyond its limit.
const STREAMS_WITHOUT_CALLS: u32 = 64;

/// Returns whether a request asks for a link. Only the first request of a connection can.
pub(crate) fn asks_for_link<B: Data>(
    request: &Request<RecvBody>,
    respond: &SendResponse<B>,
) -> bool {
    let protocol = || request.extensions().get::<Protocol>();
    respond.stream_id().as_u32() == 1 && protocol().is_some_and(|name| name.as_str() == PROTOCOL)
}

/// A link whose calls end when this value is dropped.
pub(crate) struct ServedLink<B: Data> {
    link: Http2Link<Server<B>>,
    drain: watch::Sender<Option<Instant>>,
    /// Completes when the link has ended, and the connection can be closed.
    pub(crate) task: AbortOnDropHandle<()>,
}

impl<B: Data> ServedLink<B> {
    /// Answers a request for a link, and serves the link. Returns `None` if the client has reset the request.
    pub(crate) fn start(
        (request, mut respond): (Request<RecvBody>, SendResponse<B>),
        receive_buffer: &Arc<ReceiveBuffer>,
        (router, services, limits): (Router, Services, Limits),
        served: Arc<ServedPeer>,
    ) -> Option<Self> {
        let mut response = Response::new(());
        let content_type = HeaderValue::from_static(CONTENT_TYPE);
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, content_type);
        let send = respond.send_response(response, false).ok()?;
        // The link charges what its handlers leave unread. A refusal of the buffer would end a lane with all its calls.
        receive_buffer.stop_charging();
        let peer = served.caller.peer().clone();
        let link = Http2Link(Arc::new(Shared {
            side: Server {
                accepted: Queue::new((limits.max_calls as usize).saturating_mul(2)),
                spares: Queue::new(2 * MAX_SPARE_STREAMS),
            },
            control: Control::new(send, request.into_body(), receive_buffer),
            name: peer.to_string(),
            peer,
        }));
        let (drain, drains) = watch::channel(None);
        let (own, router) = (link.clone(), Arc::new(router));
        let task = AbortOnDropHandle::new(spawn(async move {
            let (link, peaks) = ((own.clone(), Direction::Forward, None), Peaks::default());
            // Its calls are dropped after the link was closed, so that the reason precedes the resets of their streams.
            let served = link::serve_in(link, router, services, limits, served, &peaks, drains);
            select! {
                () = served => {}
                _ = own.closed() => {}
            }
            own.close(CloseCode::Done, "the link has ended");
            own.close_sent().await;
        }));
        Some(Self { link, drain, task })
    }

    /// Takes a further stream of the connection.
    pub(crate) fn accept(&self, request: Request<RecvBody>, mut respond: SendResponse<B>) {
        let Shared { side, control, .. } = &*self.link.0;
        let has_room = if request.uri().path() == Kind::Spare.path() {
            side.spares.push(respond)
        } else if let Ok(send) = respond.send_response(Response::new(()), false) {
            let mut body = request.into_body();
            body.may_stall();
            side.accepted
                .push(halves(control, send, Input::Body(body), None))
        } else {
            true
        };
        if !has_room {
            control.close(CloseCode::Protocol, "too many streams wait for the server");
        }
    }

    /// Refuses new calls, and ends the link after those in flight.
    pub(crate) fn drain(&self) {
        let never = after(Instant::now(), Duration::MAX);
        self.drain.send_replace(Some(never));
    }

    /// Ends the link with its calls.
    pub(crate) fn abort(&self, reason: &str) {
        self.link.close(CloseCode::Shutdown, reason);
    }
}

struct Server<B: Data> {
    accepted: Queue<Halves<B>>,
    spares: Queue<SendResponse<B>>,
}

impl<B: Data> Side for Server<B> {
    type Data = B;
    const IS_CLIENT: bool = false;

    async fn stream(link: &Shared<Self>, kind: Kind) -> Result<Halves<B>, Broken> {
        let Shared { side, control, .. } = link;
        let next = async {
            if kind == Kind::Both {
                return side.accepted.pop().await;
            }
            loop {
                let mut spare = side.spares.pop().await;
                if let Ok(send) = spare.send_response(Response::new(()), false) {
                    return halves(control, send, Input::Stopped, None);
                }
            }
        };
        tokio::select! {
            biased;
            halves = next => Ok(halves),
            end = control.ended() => Err(end),
        }
    }
}

/// Streams that wait for one of several tasks.
struct Queue<T> {
    items: Mutex<VecDeque<T>>,
    count: Semaphore,
    limit: usize,
}

impl<T> Queue<T> {
    const fn new(limit: usize) -> Self {
        Self {
            items: Mutex::new(VecDeque::new()),
            count: Semaphore::const_new(0),
            limit,
        }
    }

    /// Returns whether the item had room. A client that resets its streams could otherwise queue any number of them.
    fn push(&self, item: T) -> bool {
        let mut items = lock(&self.items);
        let has_room = items.len() < self.limit;
        if has_room {
            items.push_back(item);
            self.count.add_permits(1);
        }
        has_room
    }

    /// # Cancel safety
    /// This method is cancel safe.
    async fn pop(&self) -> T {
        let permit = self.count.acquire().await;
        permit.expect("the semaphore is never closed").forget();
        let item = lock(&self.items).pop_front();
        item.expect("each permit has its item")
    }
}
