//! The frames of a unary gRPC call, sent and received with `h2` alone: the limit for all gRPC stacks that use this crate.
//!
//! The stack sends only the mandatory headers and inspects none. It has no routing, statuses, deadlines, limits or protobuf. The server
//! answers inline, and the frames of many calls share a write.

use std::{
    future::poll_fn,
    io, mem,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker, ready},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::{
    RecvStream,
    client::SendRequest,
    server::{Connection, SendResponse},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri,
    header::{CONTENT_TYPE, TE},
};
use tokio::{
    io::{AsyncWrite, BufReader, Join, join},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    task::yield_now,
};

use crate::{
    Outcome,
    net::Net,
    stack::{Client, Stack},
};

pub(crate) struct BareH2(SocketAddr);

impl Stack for BareH2 {
    type Client = Caller;

    async fn start(net: Net) -> Outcome<Self> {
        let listener = TcpListener::bind(net.bind()).await?;
        let peer = net.seen(listener.local_addr()?);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream));
            }
        });
        Ok(Self(peer))
    }

    async fn connect(&self) -> Outcome<Caller> {
        let (socket, writer) = split(TcpStream::connect(self.0).await?)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(WINDOW_BYTES);
        let (send, mut connection) = builder.handshake(socket).await?;
        tokio::spawn(writer.drive(move |cx| Pin::new(&mut connection).poll(cx)));
        let uri = format!("http://{}/bench.v1.Bench/Echo", self.0).parse()?;
        Ok(Caller(Arc::new((send, uri))))
    }
}

#[derive(Clone)]
pub(crate) struct Caller(Arc<(SendRequest<Bytes>, Uri)>);

impl Client for Caller {
    async fn echo(&self, payload: Bytes) -> Outcome<Bytes> {
        let (send, uri) = &*self.0;
        let mut request = Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri.clone());
        let headers = request.headers_mut();
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(CONTENT_TYPE, GRPC);
        let mut message = BytesMut::with_capacity(PREFIX_BYTES + payload.len());
        message.put_u8(0);
        message.put_u32(u32::try_from(payload.len())?);
        message.put_slice(&payload);
        let (response, mut stream) = send.clone().send_request(request, false)?;
        stream.send_data(message.freeze(), true)?;
        let mut body = response.await?.into_body();
        let mut message = read(&mut body).await?;
        body.trailers().await?.ok_or("the status is missing")?;
        message.advance(PREFIX_BYTES);
        Ok(message)
    }

    async fn upload(&self, _: Bytes) -> Outcome<u64> {
        Err(ONLY_ECHO.into())
    }

    async fn download(&self, _: u64) -> Outcome<Bytes> {
        Err(ONLY_ECHO.into())
    }
}

async fn serve(stream: TcpStream) -> Outcome<()> {
    let (socket, writer) = split(stream)?;
    let mut builder = h2::server::Builder::new();
    builder.initial_connection_window_size(WINDOW_BYTES);
    let mut connection = builder.handshake(socket).await?;
    writer.drive(|cx| poll_calls(&mut connection, cx)).await
}

/// Answers the calls that have arrived, but at most [`CALLS_PER_WRITE`].
fn poll_calls(
    connection: &mut Connection<Socket, Bytes>,
    cx: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    // `h2` wakes the task that polled it last for each response. A task that is woken while it runs would wake another worker thread.
    let quiet = &mut Context::from_waker(Waker::noop());
    for _ in 0..CALLS_PER_WRITE {
        let mut accepted = connection.poll_accept(quiet);
        if accepted.is_pending() {
            accepted = connection.poll_accept(cx);
        }
        let Some((request, respond)) = ready!(accepted).transpose()? else {
            return Poll::Ready(Ok(()));
        };
        let mut call = Box::pin(answer(request.into_body(), respond));
        if call.as_mut().poll(quiet).is_pending() {
            tokio::spawn(call);
        }
    }
    // Queues the last response, and continues after the other tasks.
    let _ = connection.poll_closed(quiet)?;
    pin!(yield_now()).poll(cx).map(Ok)
}

async fn answer(mut body: RecvStream, mut respond: SendResponse<Bytes>) -> Outcome<()> {
    let message = read(&mut body).await?;
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    let mut stream = respond.send_response(response, false)?;
    stream.send_data(message, false)?;
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    Ok(stream.send_trailers(trailers)?)
}

/// Reads a message that is a single DATA frame.
async fn read(body: &mut RecvStream) -> Outcome<Bytes> {
    let message = body.data().await.ok_or("the message is missing")??;
    body.flow_control().release_capacity(message.len())?;
    Ok(message)
}

/// The socket as `h2` sees it.
type Socket = Join<BufReader<OwnedReadHalf>, Queue>;

fn split(stream: TcpStream) -> io::Result<(Socket, Writer)> {
    stream.set_nodelay(true)?;
    let ((read, half), queue) = (stream.into_split(), Queue::default());
    let socket = join(BufReader::with_capacity(READ_BYTES, read), queue.clone());
    Ok((socket, Writer { half, queue }))
}

/// Collects the frames that `h2` writes.
#[derive(Clone, Default)]
struct Queue(Arc<Mutex<BytesMut>>);

impl Queue {
    fn lock(&self) -> MutexGuard<'_, BytesMut> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncWrite for Queue {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.lock().extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Writes a [`Queue`] to the socket.
struct Writer {
    half: OwnedWriteHalf,
    queue: Queue,
}

impl Writer {
    /// Polls a connection after all other tasks that are ready, and writes its frames together.
    async fn drive(
        mut self,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<Result<(), h2::Error>>,
    ) -> Outcome<()> {
        let mut has_yielded = false;
        poll_fn(|cx| {
            if !mem::take(&mut has_yielded) {
                has_yielded = true;
                ready!(pin!(yield_now()).poll(cx));
            }
            let ended = poll(cx)?;
            let mut frames = self.queue.lock();
            while !frames.is_empty() {
                let written = ready!(Pin::new(&mut self.half).poll_write(cx, &frames))?;
                frames.advance(written);
            }
            ended.map(Ok)
        })
        .await
    }
}

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const ONLY_ECHO: &str = "the stack supports only small echo calls";
/// Size of the prefix of a gRPC message.
const PREFIX_BYTES: usize = 5;
/// Flow-control window of a connection, which the calls in flight never fill.
const WINDOW_BYTES: u32 = 16 << 20;
const READ_BYTES: usize = 64 * 1024;
/// Number of responses after which the server writes, so that the client can work meanwhile.
const CALLS_PER_WRITE: usize = 32;
