//! Writes valid and invalid frames, and reads the responses.

use std::time::Duration;

use blixard_harness::net::{endpoint, soon};
use blixard_rpc::{
    Code, Metadata, Priority, Status,
    link::CloseCode,
    transport::iroh::{ALPN, Endpoint, ServerHandle},
    wire::{
        FrameType, Header, Hello, MethodRef, RequestHead, ResponseHead, StatusHead, put_call,
        split_call,
    },
};
use bytes::{Bytes, BytesMut};
use iroh::endpoint::{
    Connection, ConnectionError, ReadError, ReadExactError, RecvStream, SendStream,
};

pub(crate) const REQUEST: u8 = 1;
pub(crate) const RESPONSE: u8 = 2;
pub(crate) const ERROR: u8 = 3;
pub(crate) const DATA: u8 = 4;
pub(crate) const END: u8 = 5;
pub(crate) const PING: u8 = 6;
pub(crate) const PONG: u8 = 7;

pub(crate) const NONE: u8 = 0;
pub(crate) const POSTCARD: u8 = 1;
pub(crate) const PROTOBUF: u8 = 2;

pub(crate) const ONEWAY: u8 = 1;

/// Request id of the Ping that opens a lane.
pub(crate) const HELLO_ID: u128 = u128::from_be_bytes(*b"hello\0\x80\0\x80\0\0\0\0\0\0\0");

/// Returns a frame header with these values, valid or not.
pub(crate) fn header(kind: u8, codec: u8, flags: u8, length: u32, id: u128) -> Vec<u8> {
    let mut out = vec![1, kind, codec, flags];
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(&id.to_be_bytes());
    out
}

/// Returns a frame whose header contains the length of the payload.
pub(crate) fn frame(kind: u8, codec: u8, id: u128, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap();
    [header(kind, codec, 0, length, id), payload.to_vec()].concat()
}

pub(crate) fn hello() -> Hello {
    Hello {
        version: 1,
        max_calls: 1024,
        ..Hello::default()
    }
}

pub(crate) fn written(write: impl FnOnce(&mut BytesMut)) -> Vec<u8> {
    let mut out = BytesMut::new();
    write(&mut out);
    out.to_vec()
}

/// Returns the Ping that opens a lane.
pub(crate) fn ping() -> Vec<u8> {
    frame(PING, NONE, HELLO_ID, &written(|out| hello().encode(out)))
}

/// Returns the path of a method.
pub(crate) fn path(method: &str) -> String {
    format!("/hostile.v1.Target/{method}")
}

pub(crate) fn head(method: &str) -> Vec<u8> {
    head_with(&path(method), &Metadata::new())
}

pub(crate) fn head_with(path: &str, metadata: &Metadata) -> Vec<u8> {
    written(|out| RequestHead::encode(MethodRef::Path(path), None, Priority::Normal, metadata, out))
}

/// Returns a Request frame for a call with its own stream.
pub(crate) fn request(id: u128, method: &str) -> Vec<u8> {
    frame(REQUEST, PROTOBUF, id, &head(method))
}

/// Returns a head followed by a message, as on a lane.
pub(crate) fn call(head: &[u8], message: &[u8]) -> Vec<u8> {
    written(|out| put_call(out, |out| out.extend_from_slice(head), message))
}

/// Returns a Request frame for a call on a lane.
pub(crate) fn lane_request(id: u128, method: &str, message: &[u8]) -> Vec<u8> {
    frame(REQUEST, PROTOBUF, id, &call(&head(method), message))
}

/// Returns a Response frame for a call on a lane.
pub(crate) fn lane_response(id: u128, message: &[u8]) -> Vec<u8> {
    frame(RESPONSE, PROTOBUF, id, &call(&[], message))
}

/// Returns a StreamData frame with these messages.
pub(crate) fn data(id: u128, messages: &[&[u8]]) -> Vec<u8> {
    let payload = written(|out| {
        for message in messages {
            prost::encoding::encode_varint(message.len() as u64, out);
            out.extend_from_slice(message);
        }
    });
    frame(DATA, PROTOBUF, id, &payload)
}

pub(crate) fn end(id: u128) -> Vec<u8> {
    frame(END, NONE, id, &[])
}

/// Returns all frames of a call of `echo` with its own stream.
pub(crate) fn whole_call(id: u128) -> Vec<u8> {
    [
        request(id, "Echo"),
        data(id, &[&bytes_message(b"hi")]),
        end(id),
    ]
    .concat()
}

/// Encodes `bytes` in protobuf, as field 1 of the wrapper message.
pub(crate) fn bytes_message(bytes: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    blixard_rpc::Message::encode(
        &Bytes::copy_from_slice(bytes),
        blixard_rpc::codec::Codec::Protobuf,
        &mut out,
    )
    .unwrap();
    out.to_vec()
}

/// Encodes a `Tree` of this depth in protobuf.
pub(crate) fn tree_message(depth: usize) -> Vec<u8> {
    (0..depth).fold(Vec::new(), |inner, _| {
        written(|out| {
            out.extend_from_slice(&[0x0a]);
            prost::encoding::encode_varint(inner.len() as u64, out);
            out.extend_from_slice(&inner);
        })
    })
}

/// A connection that sends arbitrary bytes, and its endpoint.
pub(crate) struct RawClient {
    pub(crate) connection: Connection,
    _endpoint: Endpoint,
}

impl RawClient {
    pub(crate) async fn dial(server: &ServerHandle) -> Self {
        let endpoint = endpoint().await;
        let connection = soon(endpoint.connect(server.endpoint().addr(), ALPN)).await;
        Self {
            connection: connection.unwrap(),
            _endpoint: endpoint,
        }
    }

    /// Opens a bidirectional stream and writes to it.
    pub(crate) async fn open(&self, bytes: &[u8]) -> (SendStream, RecvStream) {
        let (mut send, recv) = soon(self.connection.open_bi()).await.unwrap();
        // The server may stop the stream before all bytes are written.
        let _ = soon(send.write_all(bytes)).await;
        (send, recv)
    }

    /// Opens a bidirectional stream, writes to it, and returns the response.
    pub(crate) async fn send_and_read(&self, bytes: &[u8], finish: bool) -> Reply {
        let (mut send, mut recv) = self.open(bytes).await;
        if finish {
            let _ = send.finish();
        }
        soon(read_reply(&mut recv)).await
    }

    /// Checks that a valid call on this connection is answered.
    pub(crate) async fn still_works(&self) {
        let id = u128::from_be_bytes(*b"an-honest-caller");
        let bytes = [ping(), lane_request(id, "Echo", &bytes_message(b"hi"))].concat();
        let reply = self.send_and_read(&bytes, false).await;
        assert_eq!(reply, Reply::Response(bytes_message(b"hi")));
    }

    /// Waits until the server closes the connection, and returns the error code and the reason.
    pub(crate) async fn closed(&self) -> (u64, String) {
        match soon(self.connection.closed()).await {
            ConnectionError::ApplicationClosed(close) => (
                close.error_code.into_inner(),
                String::from_utf8_lossy(&close.reason).into_owned(),
            ),
            other => panic!("the server did not close the connection: {other}"),
        }
    }
}

/// Response on a stream. Pong frames are ignored.
#[derive(Debug, PartialEq)]
pub(crate) enum Reply {
    /// The message of a Response frame on a lane, or the first message of a response stream.
    Response(Vec<u8>),
    Status(Code, String),
    Reset(u64),
    /// The stream ended without a response.
    Finished,
    Lost,
}

/// Reads frames up to the first message, status or end of the stream.
pub(crate) async fn read_reply(recv: &mut RecvStream) -> Reply {
    loop {
        let (header, payload) = match read_frame(recv).await {
            Ok(Some(frame)) => frame,
            Ok(None) => return Reply::Finished,
            Err(ReadError::Reset(code)) => return Reply::Reset(code.into_inner()),
            Err(_) => return Reply::Lost,
        };
        match header.kind {
            FrameType::Response if payload.is_empty() => {}
            FrameType::Response => {
                return Reply::Response(split_call(&payload).unwrap().1.to_vec());
            }
            FrameType::StreamData => {
                let message = blixard_rpc::wire::take_message(&mut &payload[..]).unwrap();
                return Reply::Response(message.unwrap().to_vec());
            }
            FrameType::Error => {
                let status: Status = StatusHead::decode(&payload).unwrap();
                return Reply::Status(status.code(), status.message().to_owned());
            }
            FrameType::StreamEnd => {
                ResponseHead::decode(&payload).unwrap();
            }
            _ => {}
        }
    }
}

/// Returns the next frame, or `None` at the end of the stream.
pub(crate) async fn read_frame(
    recv: &mut RecvStream,
) -> Result<Option<(Header, Vec<u8>)>, ReadError> {
    let mut bytes = [0; 24];
    match recv.read_exact(&mut bytes).await {
        Ok(()) => {}
        Err(ReadExactError::FinishedEarly(_)) => return Ok(None),
        Err(ReadExactError::ReadError(error)) => return Err(error),
    }
    let header = Header::decode(&bytes).expect("the server sends valid headers");
    let mut payload = vec![0; header.payload_bytes];
    match recv.read_exact(&mut payload).await {
        Ok(()) => Ok(Some((header, payload))),
        Err(ReadExactError::FinishedEarly(_)) => Ok(None),
        Err(ReadExactError::ReadError(error)) => Err(error),
    }
}

/// Error code of connections that are closed because of a protocol violation.
pub(crate) const PROTOCOL: u64 = CloseCode::Protocol as u64;

/// Waits up to ten seconds until `holds` returns `true`.
#[track_caller]
pub(crate) fn until(what: &str, holds: impl Fn() -> bool) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        for _ in 0..2000 {
            if holds() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("{what}: not within ten seconds at {caller}");
    }
}
