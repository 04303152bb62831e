//! [`Unary`]: starts unary calls whose request has arrived completely, and sends small responses at once.
//!
//! These calls need no body streams, and their tasks are small. All other calls, and all errors in headers,
//! take the general path in the module `respond`.

use std::{future::ready, sync::Arc};

use bytes::{Buf as _, Bytes};
use h2::server::SendResponse;
use http::header::CONTENT_TYPE;

use super::{
    call::{Head, Reply, is_plain_grpc, refused},
    connection::{ConnectionContext, ResponseBody},
    in_flight::{Chunk, InFlight, UNWATCHED_BYTES},
    respond::{cannot_send, respond_with, unless_ended},
};
use crate::platform;
use crate::{
    call::{Body, Response},
    dispatch::Dispatch as _,
    metadata::Metadata,
    method::Shape,
    server::{HandlerFuture, Schedule, Started, start},
    transport::grpc::{
        http2::RecvBody,
        protocol::{PREFIX_BYTES, framed, headers, is_one_message, status},
    },
    wire::metadata_fits,
};

/// A unary call without compression, with its request message.
pub(super) struct Unary {
    head: Head,
    message: Bytes,
}

impl Unary {
    /// Reads a call if this module can start it. Otherwise `request` is left unread.
    #[inline]
    pub(super) fn read(
        connection: &ConnectionContext,
        request: &mut http::Request<RecvBody>,
    ) -> Option<Self> {
        let shared = &connection.shared;
        if !is_plain_grpc(request, &shared.options)
            || connection.is_aborted()
            || connection.tonic_service(request).is_some()
        {
            return None;
        }
        let (uri, headers) = (request.uri(), request.headers());
        let head = Head::read(
            &*shared.router,
            &shared.options,
            &connection.callers,
            uri,
            headers,
        )
        .ok()?;
        if head.method.descriptor()?.shape != Shape::Unary || head.encoding.is_some() {
            return None;
        }
        let is_whole = |chunk: &[u8]| is_one_message(chunk, head.limit_bytes);
        let mut message = request.body_mut().take_only_chunk(is_whole)?;
        message.advance(PREFIX_BYTES);
        Some(Self { head, message })
    }

    /// Starts the handler, and sends its response.
    #[inline]
    pub(super) fn start(
        self,
        connection: &Arc<ConnectionContext>,
        mut respond: SendResponse<Chunk>,
        schedule: &mut Schedule,
    ) {
        let Self { head, message } = self;
        let (router, method) = (&connection.router, head.method.clone());
        let (call, refusal) = InFlight::begin(connection, method.path());
        if let Some(status) = refusal {
            let answer = ready(refused(&status).map(ResponseBody::Router));
            start(respond_with(Arc::clone(connection), respond, call, answer));
            return;
        }
        let request = head.into_request(connection.peer.clone(), Body::one(message));
        let (deadline, sizes) = (request.deadline, request.sizes);
        let turn = schedule.next(request.is_oneway(), || router.is_inline(method.path()));
        let finish = move |connection: &Arc<_>, mut respond, call, result| {
            let result = match result {
                Ok(response) => match send_small(&mut respond, response, &call) {
                    Some(response) => Ok(response),
                    None => return,
                },
                failed => failed,
            };
            let response = Reply::plain(method, deadline, sizes).with(result);
            let answer = ready(response.map(ResponseBody::Router));
            start(respond_with(Arc::clone(connection), respond, call, answer));
        };
        let handler = match turn {
            Some(_) => Err(request),
            None => match HandlerFuture::new(router, request).start() {
                Started::Done(result) => return finish(connection, respond, call, result),
                Started::Waits(handler) => Ok(handler),
            },
        };
        let connection = Arc::clone(connection);
        let run = move || {
            let handler = handler.map_or_else(
                |request| {
                    (!connection.is_aborted())
                        .then(|| HandlerFuture::new(&connection.router, request))
                },
                Some,
            );
            async move {
                let Some(handler) = handler else {
                    return respond.send_reset(h2::Reason::REFUSED_STREAM);
                };
                if let Some(result) = unless_ended(&connection, &mut respond, &call, handler).await
                {
                    finish(&connection, respond, call, result);
                }
            }
        };
        match turn {
            Some(turn) => drop(turn.spawn(run, || drop)),
            None => drop(platform::spawn(run())),
        }
    }
}

/// Passes a response to `h2` if it is one small message. Otherwise returns the response.
#[inline]
fn send_small(
    respond: &mut SendResponse<Chunk>,
    mut response: Response,
    call: &Arc<InFlight>,
) -> Option<Response> {
    let trailers = response.body.take_trailers();
    match response.body.as_one() {
        Some(message) if is_small(message) && metadata_fits(&trailers) => {
            send(respond, &response.metadata, message, &trailers, call);
            None
        }
        _ => {
            response.body = response.body.with_trailers(trailers);
            Some(response)
        }
    }
}

const fn is_small(message: &[u8]) -> bool {
    PREFIX_BYTES + message.len() <= UNWATCHED_BYTES
}

/// Passes a complete response with a small message to `h2`.
fn send(
    respond: &mut SendResponse<Chunk>,
    metadata: &Metadata,
    message: &[u8],
    trailers: &Metadata,
    call: &Arc<InFlight>,
) {
    let mut head = http::Response::new(());
    head.headers_mut()
        .insert(CONTENT_TYPE, headers::CONTENT_TYPE);
    headers::write(metadata, head.headers_mut());
    let sent = respond.send_response(head, false).and_then(|mut stream| {
        stream.send_data(Chunk::new(framed(message), call), false)?;
        stream.send_trailers(status::ok(trailers))
    });
    if let Err(error) = sent {
        cannot_send(respond, &error);
    }
}
