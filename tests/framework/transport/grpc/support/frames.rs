//! An HTTP/2 client that writes and reads single frames, for input that no HTTP/2 library sends.

use blixard_harness::net::soon;
use blixard_rpc::transport::grpc::GrpcHandle;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Type of an HTTP/2 frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind(pub(crate) u8);

impl Kind {
    pub(crate) const DATA: Self = Self(0);
    pub(crate) const HEADERS: Self = Self(1);
    pub(crate) const PRIORITY: Self = Self(2);
    pub(crate) const RST_STREAM: Self = Self(3);
    pub(crate) const SETTINGS: Self = Self(4);
    pub(crate) const PUSH_PROMISE: Self = Self(5);
    pub(crate) const PING: Self = Self(6);
    pub(crate) const GO_AWAY: Self = Self(7);
    pub(crate) const WINDOW_UPDATE: Self = Self(8);
    pub(crate) const CONTINUATION: Self = Self(9);
}

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;

#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    pub(crate) payload: Bytes,
}

impl Frame {
    pub(crate) fn ends_stream(&self) -> bool {
        matches!(self.kind, Kind::DATA | Kind::HEADERS) && self.flags & END_STREAM != 0
    }

    /// Returns the error code of a GOAWAY or RST_STREAM frame.
    pub(crate) fn error_code(&self) -> Option<u32> {
        let at = match self.kind {
            Kind::GO_AWAY => 4,
            Kind::RST_STREAM => 0,
            _ => return None,
        };
        let code = self.payload.get(at..at + 4)?;
        Some(u32::from_be_bytes(code.try_into().ok()?))
    }
}

pub(crate) fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_uint(payload.len() as u64, 3);
    out.put_u8(kind.0);
    out.put_u8(flags);
    out.put_u32(stream);
    out.put_slice(payload);
    out.freeze()
}

/// Encodes headers in HPACK, without indexing and without Huffman coding.
pub(crate) fn block(headers: &[(&str, &str)]) -> Bytes {
    let mut out = BytesMut::new();
    for (name, value) in headers {
        out.put_u8(0);
        for text in [name, value] {
            put_length(&mut out, text.len());
            out.put_slice(text.as_bytes());
        }
    }
    out.freeze()
}

fn put_length(out: &mut BytesMut, mut len: usize) {
    if len < 127 {
        return out.put_u8(len as u8);
    }
    out.put_u8(127);
    len -= 127;
    while len >= 128 {
        out.put_u8(len as u8 | 128);
        len >>= 7;
    }
    out.put_u8(len as u8);
}

pub(crate) fn call_headers(method: &str) -> Vec<(String, String)> {
    [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", &format!("/raw.v1.Target/{method}")),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .to_vec()
}

/// Returns the HEADERS frame of a call of `method`.
pub(crate) fn call(stream: u32, method: &str) -> Bytes {
    let headers = call_headers(method);
    let headers: Vec<_> = headers
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    frame(Kind::HEADERS, END_HEADERS, stream, &block(&headers))
}

pub(crate) fn data(stream: u32, payload: &[u8], ends: bool) -> Bytes {
    frame(Kind::DATA, u8::from(ends) * END_STREAM, stream, payload)
}

/// A TCP connection on which tests write frames themselves.
pub(crate) struct Raw {
    stream: TcpStream,
    input: BytesMut,
}

impl Raw {
    /// Connects and exchanges SETTINGS frames with the server.
    pub(crate) async fn connect(server: &GrpcHandle) -> Self {
        let mut this = Self::silent(server).await;
        this.send(PREFACE).await;
        this.send(&frame(Kind::SETTINGS, 0, 0, &[])).await;
        this.wait_for(|frame| frame.kind == Kind::SETTINGS && frame.flags == 1)
            .await;
        this.send(&frame(Kind::SETTINGS, 1, 0, &[])).await;
        this
    }

    /// Connects without sending anything.
    pub(crate) async fn silent(server: &GrpcHandle) -> Self {
        let stream = TcpStream::connect(server.local_addr().unwrap())
            .await
            .unwrap();
        Self::over(stream)
    }

    /// Accepts a client, and sends the SETTINGS frame of a server.
    pub(crate) async fn accept(listener: &TcpListener) -> Self {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        let mut this = Self::over(stream);
        this.send(
            &[0, 1]
                .map(|ack| frame(Kind::SETTINGS, ack, 0, &[]))
                .concat(),
        )
        .await;
        this
    }

    fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        Self {
            stream,
            input: BytesMut::new(),
        }
    }

    /// Sends bytes. Errors are ignored, because the server may have closed the connection already.
    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        let _ = soon(self.stream.write_all(bytes)).await;
    }

    /// Returns the next frame, or `None` once the server has closed the connection.
    pub(crate) async fn frame(&mut self) -> Option<Frame> {
        loop {
            if self.input.len() >= 9 {
                let len = (&self.input[..3]).get_uint(3) as usize;
                if self.input.len() >= 9 + len {
                    let mut frame = self.input.split_to(9 + len).freeze();
                    frame.advance(3);
                    return Some(Frame {
                        kind: Kind(frame.get_u8()),
                        flags: frame.get_u8(),
                        stream: frame.get_u32(),
                        payload: frame,
                    });
                }
            }
            match self.stream.read_buf(&mut self.input).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {}
            }
        }
    }

    /// Returns the next frame for which `wanted` returns `true`.
    ///
    /// # Panics
    /// If the server closes the connection first.
    pub(crate) async fn wait_for(&mut self, wanted: impl Fn(&Frame) -> bool) -> Frame {
        self.find(wanted).await.expect("the connection is open")
    }

    /// Returns the next frame for which `wanted` returns `true`, or `None` if the server closes the connection first.
    pub(crate) async fn find(&mut self, wanted: impl Fn(&Frame) -> bool) -> Option<Frame> {
        soon(async {
            loop {
                let frame = self.frame().await?;
                if wanted(&frame) {
                    return Some(frame);
                }
            }
        })
        .await
    }

    /// Waits until the server closes the connection, and returns the error code of its last GOAWAY, if any.
    pub(crate) async fn closed(&mut self) -> Option<u32> {
        soon(async {
            let mut code = None;
            while let Some(frame) = self.frame().await {
                if frame.kind == Kind::GO_AWAY {
                    code = frame.error_code();
                }
            }
            code
        })
        .await
    }
}
