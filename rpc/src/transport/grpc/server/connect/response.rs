//! The headers and the body of a response.

use std::{
    future::poll_fn,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    task::{Context, Poll},
};

use bytes::{BufMut as _, Bytes};
use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode,
    header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE},
};
use tokio::time::Instant;

use super::{
    error::{as_headers, end_of_stream, http_status, to_json},
    format::Format,
};
use crate::{
    call::{Body, Response, check_size},
    introspection::transcode::Transcoder,
    message::{Metadata, Result, SizeLimits, Status},
    server::{panicked, too_many_trailers},
    transport::grpc::{
        protocol::{
            encoding::{Encoding, MIN_COMPRESSED_BYTES},
            status as grpc_status,
        },
        server::grpc_web::trailers_frame,
    },
};

/// Body of a response.
#[derive(Default)]
pub(crate) struct ConnectBody {
    /// Bytes that are ready to be sent.
    chunk: Vec<u8>,
    /// Remaining messages. `None` after the end.
    messages: Option<Body>,
    json: Option<Transcoder>,
    encoding: Option<Encoding>,
    deadline: Option<Instant>,
    sizes: SizeLimits,
    is_web: bool,
}

impl ConnectBody {
    pub(super) const fn new(
        json: Option<Transcoder>,
        encoding: Option<Encoding>,
        deadline: Option<Instant>,
        sizes: SizeLimits,
    ) -> Self {
        Self {
            chunk: Vec::new(),
            messages: None,
            json,
            encoding,
            deadline,
            sizes,
            is_web: false,
        }
    }

    /// Converts the response of a handler. A unary response is read to its end, because its headers contain the result.
    pub(super) async fn respond(
        mut self,
        format: Format,
        response: Response,
    ) -> http::Response<Self> {
        (self.messages, self.is_web) = (Some(response.body), format.is_web);
        let mut head = as_headers(&response.metadata, self.sizes);
        // Only the protocol may describe the body.
        for name in [CONTENT_ENCODING, format.content_encoding()] {
            head.remove(name);
        }
        if !format.is_stream
            && let Err(status) = self.read_one(&mut head).await
        {
            let mut response = Self::failed(format, &status, self.sizes);
            response.headers_mut().extend(head);
            return response;
        }
        if let Some(encoding) = self.encoding {
            head.insert(
                format.content_encoding(),
                HeaderValue::from_static(encoding.name()),
            );
        }
        self.with_head(format, head)
    }

    /// Returns the response to a call that has failed.
    pub(super) fn failed(
        format: Format,
        status: &Status,
        sizes: SizeLimits,
    ) -> http::Response<Self> {
        if !format.is_stream {
            let mut response = Self::error_within(http_status(status.code()), status, sizes);
            put_trailers(status.for_peer().metadata(), sizes, response.headers_mut());
            return response;
        }
        let mut body = Self {
            sizes,
            is_web: format.is_web,
            ..Self::default()
        };
        body.end(Some(status), status.for_peer().metadata());
        body.with_head(format, HeaderMap::new())
    }

    /// Returns the answer to a request that does not reach its web route.
    pub(crate) fn refusal(status: &Status) -> http::Response<Self> {
        Self::failed(Format::JSON, status, SizeLimits::new())
    }

    /// Returns an HTTP error with the status as JSON.
    pub(super) fn error(http_status: StatusCode, status: &Status) -> http::Response<Self> {
        Self::error_within(http_status, status, SizeLimits::new())
    }

    fn error_within(
        http_status: StatusCode,
        status: &Status,
        sizes: SizeLimits,
    ) -> http::Response<Self> {
        let body = Self {
            chunk: to_json(status, sizes).to_string().into(),
            ..Self::default()
        };
        let mut response = body.with_head(Format::JSON, HeaderMap::new());
        *response.status_mut() = http_status;
        response
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Discards the remaining messages and ends the stream with `status`.
    pub(crate) fn abort(&mut self, status: &Status) {
        if self.messages.is_some() {
            self.end(Some(status), status.for_peer().metadata());
        }
    }

    pub(crate) const fn has_ended(&self) -> bool {
        self.messages.is_none() && self.chunk.is_empty()
    }

    /// Returns the frames of the messages that are ready.
    pub(crate) fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while self.messages.is_some() && self.chunk.len() < CHUNK_BYTES {
            match self.poll_next(cx) {
                Poll::Ready(Ok(Next::Message(flags, message))) => self.put_frame(flags, &message),
                Poll::Ready(Ok(Next::End(trailers))) => self.end(None, &trailers),
                Poll::Ready(Err(status)) => self.abort(&status),
                Poll::Pending if self.chunk.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready((!self.chunk.is_empty()).then(|| mem::take(&mut self.chunk).into()))
    }

    async fn read_one(&mut self, head: &mut HeaderMap) -> Result<()> {
        let first = poll_fn(|cx| self.poll_next(cx)).await?;
        let (Next::Message(flags, message), Next::End(trailers)) =
            (first, poll_fn(|cx| self.poll_next(cx)).await?)
        else {
            return Err(Status::unimplemented(
                "the method did not return exactly one message; call it as a stream",
            ));
        };
        put_trailers(&trailers, self.sizes, head);
        self.encoding = self.encoding.filter(|_| flags == COMPRESSED);
        (self.chunk, self.messages) = (message.into(), None);
        Ok(())
    }

    /// Returns the next message in its final encoding. A panic in the stream of messages ends only this call.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Next>> {
        let messages = self.messages.get_or_insert_with(Body::empty);
        let polled = catch_unwind(AssertUnwindSafe(|| messages.poll_next(cx)));
        let polled = polled.map_err(|_| panicked())?;
        polled.map(|next| {
            let Some(mut message) = next.transpose()? else {
                let trailers =
                    Some(messages.take_trailers()).filter(|it| self.sizes.of_responses().allow(it));
                return trailers.map(Next::End).ok_or_else(too_many_trailers);
            };
            check_size(message.len(), self.sizes.message_bytes(), "the response")?;
            if let Some(json) = &self.json {
                message = json.to_json_bytes(&message)?.into();
            }
            Ok(
                match self
                    .encoding
                    .filter(|_| message.len() >= MIN_COMPRESSED_BYTES)
                {
                    Some(encoding) => {
                        Next::Message(COMPRESSED, encoding.compress(&message)?.into())
                    }
                    None => Next::Message(0, message),
                },
            )
        })
    }

    fn end(&mut self, error: Option<&Status>, trailers: &Metadata) {
        self.messages = None;
        if self.is_web {
            let mut block = HeaderMap::new();
            match error {
                Some(status) => grpc_status::write_within(
                    &status.clone().with_accepted(),
                    self.sizes,
                    &mut block,
                ),
                None => block = grpc_status::ok(trailers),
            }
            return self.chunk.put(trailers_frame(&block));
        }
        self.put_frame(
            END_OF_STREAM,
            end_of_stream(error, trailers, self.sizes)
                .to_string()
                .as_bytes(),
        );
    }

    fn put_frame(&mut self, flags: u8, content: &[u8]) {
        self.chunk.put_u8(flags);
        self.chunk
            .put_u32(u32::try_from(content.len()).unwrap_or(u32::MAX));
        self.chunk.put_slice(content);
    }

    fn with_head(self, format: Format, mut head: HeaderMap) -> http::Response<Self> {
        head.insert(CONTENT_TYPE, format.content_type());
        if !format.is_stream {
            head.insert(CONTENT_LENGTH, self.chunk.len().into());
        }
        let mut response = http::Response::new(self);
        *response.headers_mut() = head;
        response
    }
}

enum Next {
    /// Flags and content of a frame.
    Message(u8, Bytes),
    End(Metadata),
}

/// Adds trailing metadata to the headers of a unary response.
fn put_trailers(trailers: &Metadata, sizes: SizeLimits, head: &mut HeaderMap) {
    for (name, value) in &as_headers(trailers, sizes) {
        if let Ok(name) = HeaderName::try_from(format!("trailer-{name}")) {
            head.append(name, value.clone());
        }
    }
}

const COMPRESSED: u8 = 1;
const END_OF_STREAM: u8 = 2;

/// Size from which on a chunk takes no further message.
const CHUNK_BYTES: usize = 32 * 1024;
