//! Calls on their own stream: calls with a large request, and streams that cannot begin on a lane.

use std::{
    error::Error as _,
    future::pending,
    mem::{self, DropGuard},
    pin::pin,
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use tokio::task::AbortHandle;

use super::{connection::Connection, permit::OwnedPermit};
use crate::{
    call::{Body, Request, Response},
    message::{Codec, Metadata, Priority, Result, Status},
    platform::spawn,
    transport::link::{
        credit::StreamCredit,
        io::{Broken, Link, SendHalf, StreamCode},
        lane::Wake,
        stream::{
            CallWriter, FrameReader, RecvBody, Side, WriteError, put_frame, set_priority,
            wire_status,
        },
        wire::{FrameType, RequestId, ResponseHead, WireError},
    },
};

/// Maximum size of a single request that its caller writes. It needs no credit, and fits the window of a stream that nobody reads.
const SMALL_REQUEST_BYTES: usize = 4000;

/// Opens a bidirectional stream for a call, sends the request and returns when the server has begun its response.
///
/// A large or streamed request is sent by a task of its own, so that it flows while the caller does not read the response.
pub(super) async fn call<L: Link>(
    connection: Connection<L>,
    mut request: Request,
    permit: Option<OwnedPermit<L>>,
) -> Result<Response> {
    let state = connection.state();
    let opened = async {
        let opened = state.link.open_bi().await;
        opened.map_err(|broken| state.broken_status(&broken).with_not_accepted())
    };
    let (mut send, recv) = request.attempt.reroute.clone().wait(opened).await?;
    set_priority(&mut send, request.priority);
    let (id, mut number) = (state.ids.for_stream(), None);
    let mut writer = CallWriter::new(send, id, request.codec, state.budget.clone());
    writer.credit = Some(StreamCredit::new(&state.credit, id));
    writer.put(FrameType::Request, |out| {
        number = state.put_request_head(&request, out);
    });
    let (mut reader, codec) = (FrameReader::new(recv, state.budget.clone()), request.codec);
    (writer.sizes, reader.sizes) = (request.sizes, request.sizes);
    let body = mem::replace(&mut request.body, Body::empty());
    if request.is_oneway() {
        let (reporter, priority) = (connection.clone(), request.priority);
        let mut gap = DropGuard::new(number, move |number| {
            if let Some(number) = number {
                report_gap(&reporter, priority, id, number);
            }
        });

        // The caller writes the request, so that large requests do not pile up.
        match write_request(&mut writer, body).await {
            // If the server has stopped reading, its answer contains the reason.
            Ok(()) | Err(WriteError::Broken(Broken::Stream(_))) => {}
            Err(error) => return Err(write_status(&connection, error)),
        }
        connection.queued(&request);
        return answer(connection, reader, codec, permit)
            .await
            .inspect(|_| *gap = None);
    }
    if body
        .as_one()
        .is_some_and(|it| it.len() <= SMALL_REQUEST_BYTES)
    {
        if let Err(error) = write_request(&mut writer, body).await {
            writer.reset(code_of(&error));
        }
        drop(writer);
        return answer(connection, reader, codec, permit).await;
    }
    if request.state.keeps_sending() {
        // The call keeps its place on the connection until both halves have ended.
        let held = Arc::new((connection.clone(), permit));
        let sender = spawn_sender(writer, body, Some(Arc::clone(&held)));
        return answer(connection, reader, codec, held)
            .await
            .inspect(|_| _ = DropGuard::dismiss(sender));
    }
    let sender = spawn_sender(writer, body, None::<()>);
    answer(connection, reader, codec, (permit, sender)).await
}

/// Reports the number of a one-way call that has ended early. A reset can discard its head, for which the later calls would wait.
fn report_gap<L: Link>(connection: &Connection<L>, priority: Priority, id: RequestId, number: u64) {
    if connection.lifecycle().end().is_none() {
        let fill = |out: &mut BytesMut| out.extend(number.to_be_bytes());
        let put = |out: &mut BytesMut| put_frame(out, FrameType::Error, None, id, fill);
        connection.lane(priority).outbox.put(Wake::Now, put);
    }
}

/// Waits until the server has begun its response.
async fn answer<L: Link>(
    connection: Connection<L>,
    mut reader: FrameReader<L::Recv>,
    codec: Codec,
    guards: impl Send + 'static,
) -> Result<Response> {
    let head = match reader.frame().await {
        Ok(Some((header, head))) => match header.kind {
            FrameType::Response if header.codec == Some(codec) => head,
            FrameType::Error => {
                let body = RecvBody::new(reader, Side::Client, codec, false, guards);
                return Err(Box::pin(body.status(&head)).await);
            }
            _ => {
                reader.stop(StreamCode::Protocol);
                let error = WireError::Unexpected("first frame of an answer");
                return Err(wire_status(Side::Client, &error));
            }
        },
        Ok(None) => return Err(wire_status(Side::Client, &WireError::Truncated)),
        Err(error) => return Err(connection.state().read_status(&error)),
    };
    response(connection, reader, &head, codec, guards)
}

/// Returns the response with this head, whose messages follow on `reader`.
///
/// The body keeps the connection open and keeps `guards` until it is dropped.
pub(super) fn response<L: Link>(
    connection: Connection<L>,
    reader: FrameReader<L::Recv>,
    head: &Bytes,
    codec: Codec,
    guards: impl Send + 'static,
) -> Result<Response> {
    let head = ResponseHead::decode_within(head, reader.sizes)
        .map_err(|error| wire_status(Side::Client, &error))?;
    let body = Body::stream(RecvBody::new(reader, Side::Client, codec, false, guards));
    Ok(Response {
        metadata: head.metadata,
        body: explain_loss(body, connection, ()),
    })
}

/// Lets the messages end with the reason why the connection has ended, which a stream of QUIC does not know. The body keeps `guards`.
pub(super) fn explain_loss<L: Link>(
    mut body: Body,
    connection: Connection<L>,
    guards: impl Send + 'static,
) -> Body {
    let held = (guards, connection);
    body.observe(move |part| {
        let both = &held;
        let (_, connection) = both;
        if let Err(status) = part
            && let Some(lost @ Broken::Lost(_)) =
                status.source().and_then(|source| source.downcast_ref())
        {
            *status = connection.state().broken_status(lost).with_accepted();
        }
    });
    body
}

/// Reads the status of a response that has announced its failure.
pub(super) async fn failure(response: Result<Response>) -> Result<Response> {
    response?.body.next().await.transpose()?;
    Err(wire_status(
        Side::Client,
        &WireError::Unexpected("frame in place of a status"),
    ))
}

/// Spawns the task that sends the messages of a request. Dropping the guard aborts the task. A task that outlives the
/// response keeps the call in `held`.
fn spawn_sender<S: SendHalf, H: Send + 'static>(
    mut writer: CallWriter<S>,
    body: Body,
    held: Option<H>,
) -> DropGuard<AbortHandle, impl FnOnce(AbortHandle) + use<S, H>> {
    let task = spawn(async move {
        let mut delivered = pin!(writer.stopped());
        let written = tokio::select! {
            biased;
            written = write_request(&mut writer, body) => written,
            () = &mut delivered => return writer.reset(StreamCode::Done),
        };
        match written {
            Ok(()) => delivered.await,
            Err(error) => return writer.reset(code_of(&error)),
        }
        // The handler may not have read the requests yet, so they keep their credit until the call ends.
        if writer.credit.is_some() && held.is_none() {
            pending().await
        }
    });
    DropGuard::new(task.abort_handle(), |task| task.abort())
}

pub(super) async fn write_request<S: SendHalf>(
    writer: &mut CallWriter<S>,
    body: Body,
) -> Result<(), WriteError> {
    writer.write_body(body).await?;
    writer.put_end(&Metadata::new());
    writer.flush().await?;
    writer.finish();
    writer.credit.take_if(|credit| !credit.is_confirmed());
    Ok(())
}

/// Returns the code that ends a request after this error.
const fn code_of(error: &WriteError) -> StreamCode {
    match error {
        // The server stopped reading. Its response contains the reason.
        WriteError::Broken(_) => StreamCode::Done,
        // A request cannot carry an error, so the call is cancelled. Generated clients return the error of the request stream to
        // their caller.
        WriteError::Status(_) => StreamCode::Cancelled,
    }
}

fn write_status<L: Link>(connection: &Connection<L>, error: WriteError) -> Status {
    match error {
        WriteError::Broken(broken) => connection.state().broken_status(&broken),
        WriteError::Status(status) => status,
    }
}
