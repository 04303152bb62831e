//! gRPC-Web, the variant of gRPC for browsers. Browsers cannot read trailers, so gRPC-Web sends them in the body.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use base64::Engine;
use bytes::{BufMut, Bytes, BytesMut};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode,
    header::{ACCESS_CONTROL_REQUEST_METHOD, CONTENT_LENGTH, CONTENT_TYPE, ORIGIN},
};
use http_body::{Body as HttpBody, Frame};
use tonic::body::Body as TonicBody;

use crate::transport::{
    grpc::protocol::{Malformed, headers},
    web::{Origins, Page, bare, preflight},
};

/// Returns whether a request has a content type of gRPC-Web.
#[cfg(feature = "grpc-connect")]
pub(super) fn is_meant(block: &HeaderMap) -> bool {
    format(block.get(CONTENT_TYPE)).is_some()
}

const PREFIX: &[u8] = b"application/grpc-web";

/// Flag of the frame that contains the trailers.
const TRAILERS_FLAG: u8 = 0x80;

/// A request, classified for gRPC-Web.
pub(crate) enum Incoming<B> {
    /// Not a gRPC-Web request.
    Plain(Request<B>),
    /// A preflight request or a forbidden request, with its response.
    Answered(Response<()>),
    /// A gRPC-Web call, converted to a gRPC request.
    Web(WebCall, Request<TonicBody>),
}

pub(crate) fn incoming<B>(origins: &Origins, mut request: Request<B>) -> Incoming<B>
where
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let origin = request.headers().get(ORIGIN).cloned();
    let asks = request.headers().get(ACCESS_CONTROL_REQUEST_METHOD);
    if request.method() == Method::OPTIONS && asks.is_some() {
        return Incoming::Answered(preflight(origins, origin, request.headers()));
    }
    let Some((text, is_json)) = format(request.headers().get(CONTENT_TYPE)) else {
        return Incoming::Plain(request);
    };
    let Some(page) = origins.admit(request.headers_mut()) else {
        return Incoming::Answered(bare(StatusCode::FORBIDDEN));
    };
    if request.method() != Method::POST {
        return Incoming::Answered(bare(StatusCode::METHOD_NOT_ALLOWED));
    }
    let mut request = request.map(|body| {
        if text {
            TonicBody::new(Decoded::new(body))
        } else {
            TonicBody::new(body)
        }
    });
    let block = request.headers_mut();
    block.insert(CONTENT_TYPE, headers::CONTENT_TYPE);
    // The length refers to the encoded text.
    block.remove(CONTENT_LENGTH);
    Incoming::Web(
        WebCall {
            text,
            is_json,
            page,
        },
        request,
    )
}

/// Returns `false` for requests that are certainly plain gRPC.
pub(crate) fn may_be_meant<B>(request: &Request<B>) -> bool {
    request.method() != Method::POST || !headers::is_grpc(request.headers().get(CONTENT_TYPE))
}

/// Returns `None` if the content type is not gRPC-Web, and otherwise whether it is the text format and whether it is JSON.
fn format(content_type: Option<&HeaderValue>) -> Option<(bool, bool)> {
    let name = content_type?.as_bytes().to_ascii_lowercase();
    let rest = name.strip_prefix(PREFIX)?;
    let (text, rest) = match rest.strip_prefix(b"-text") {
        Some(rest) => (true, rest),
        None => (false, rest),
    };
    let json = rest.strip_prefix(b"+json");
    let rest = json
        .or_else(|| rest.strip_prefix(b"+proto"))
        .unwrap_or(rest);
    headers::is_end_of_type(rest).then_some((text, json.is_some()))
}

/// A gRPC-Web call.
pub(crate) struct WebCall {
    text: bool,
    pub(crate) is_json: bool,
    page: Page,
}

impl WebCall {
    /// Converts a gRPC response to gRPC-Web.
    pub(crate) fn outgoing<B>(self, response: Response<B>) -> Response<WebBody<B>> {
        let grpc = response.headers().get(CONTENT_TYPE) == Some(&headers::CONTENT_TYPE);
        let mut response = response.map(|inner| WebBody {
            inner,
            text: self.text,
            done: !grpc,
        });
        let block = response.headers_mut();
        if grpc {
            let name = match (self.text, self.is_json) {
                (false, false) => "application/grpc-web+proto",
                (false, true) => "application/grpc-web+json",
                (true, false) => "application/grpc-web-text+proto",
                (true, true) => "application/grpc-web-text+json",
            };
            block.insert(CONTENT_TYPE, HeaderValue::from_static(name));
        }
        self.page.write(block);
        response
    }
}

/// Response body with the trailers as its last frame, and encoded in base64 for the text format.
pub(crate) struct WebBody<B> {
    pub(super) inner: B,
    text: bool,
    done: bool,
}

impl<B> WebBody<B> {
    fn encoded(&self, chunk: Bytes) -> Frame<Bytes> {
        Frame::data(if self.text {
            // Each chunk is encoded and padded separately, because clients decode the chunks as they arrive.
            base64::engine::general_purpose::STANDARD
                .encode(chunk)
                .into()
        } else {
            chunk
        })
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for WebBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        if this.done {
            return Poll::Ready(None);
        }
        let Some(frame) = ready!(Pin::new(&mut this.inner).poll_frame(cx)?) else {
            this.done = true;
            return Poll::Ready(None);
        };
        let chunk = match frame.into_data() {
            Ok(chunk) => chunk,
            Err(frame) => {
                this.done = true;
                trailers_frame(&frame.into_trailers().unwrap_or_default())
            }
        };
        Poll::Ready(Some(Ok(this.encoded(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.done || self.inner.is_end_stream()
    }
}

/// Encodes trailers as a frame: a flag, the length, and the header lines as in HTTP/1.1.
pub(super) fn trailers_frame(trailers: &HeaderMap) -> Bytes {
    let mut lines = BytesMut::new();
    for (name, value) in trailers {
        lines.put_slice(name.as_str().as_bytes());
        lines.put_u8(b':');
        lines.put_slice(value.as_bytes());
        lines.put_slice(b"\r\n");
    }
    let mut frame = BytesMut::with_capacity(lines.len() + 5);
    frame.put_u8(TRAILERS_FLAG);
    frame.put_u32(u32::try_from(lines.len()).unwrap_or(u32::MAX));
    frame.put_slice(&lines);
    frame.freeze()
}

/// Decodes a request body from base64. There may be padding wherever the page has flushed its data.
struct Decoded<B> {
    inner: B,
    /// Received characters that do not form a complete group of four yet.
    partial: BytesMut,
}

impl<B> Decoded<B> {
    fn new(inner: B) -> Self {
        Self {
            inner,
            partial: BytesMut::new(),
        }
    }
}

impl<B> HttpBody for Decoded<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        Poll::Ready(loop {
            match ready!(Pin::new(&mut this.inner).poll_frame(cx)) {
                Some(Ok(frame)) => {
                    let Ok(chunk) = frame.into_data() else {
                        continue;
                    };
                    this.partial.extend_from_slice(&chunk);
                    match decode(&mut this.partial) {
                        Ok(chunk) if chunk.is_empty() => {}
                        Ok(chunk) => break Some(Ok(Frame::data(chunk))),
                        Err(error) => break Some(Err(error.into())),
                    }
                }
                Some(Err(error)) => break Some(Err(error.into())),
                None if this.partial.is_empty() => break None,
                None => {
                    this.partial.clear();
                    break Some(Err(NOT_BASE64.into()));
                }
            }
        })
    }
}

/// Decodes all complete groups of four characters.
fn decode(partial: &mut BytesMut) -> Result<Bytes, Malformed> {
    let whole = partial.split_to(partial.len() - partial.len() % 4);
    let mut out = Vec::with_capacity(whole.len() / 4 * 3);
    // Padding ends a part of the text, and further parts may follow.
    let mut rest = &whole[..];
    while !rest.is_empty() {
        let padded = rest.iter().position(|letter| *letter == b'=');
        let end = padded.map_or(rest.len(), |at| (at / 4 + 1) * 4);
        let (part, after) = rest.split_at(end);
        base64::engine::general_purpose::STANDARD
            .decode_vec(part, &mut out)
            .map_err(|_| NOT_BASE64)?;
        rest = after;
    }
    Ok(out.into())
}

const NOT_BASE64: Malformed = Malformed("the body is not base64");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_decoded_wherever_it_was_flushed() {
        for (text, bytes) in [
            ("", &b""[..]),
            ("AQID", &[1, 2, 3]),
            ("AQ==Ag==", &[1, 2]),
            ("AQIDBA==BQYH", &[1, 2, 3, 4, 5, 6, 7]),
        ] {
            let mut partial = BytesMut::from(text);
            assert_eq!(decode(&mut partial).unwrap(), bytes, "{text}");
        }
        let mut partial = BytesMut::from("AQIDBA");
        assert_eq!(decode(&mut partial).unwrap(), &[1, 2, 3][..]);
        partial.extend_from_slice(b"==");
        assert_eq!(decode(&mut partial).unwrap(), &[4][..]);
        for text in ["!!!!", "A===", "=AAA", "AA=A"] {
            assert!(decode(&mut BytesMut::from(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn the_types_are_told_apart() {
        for (value, text) in [
            ("application/grpc-web", Some(false)),
            ("application/grpc-web+proto", Some(false)),
            ("application/grpc-web-text", Some(true)),
            ("application/grpc-web-text+proto; charset=x", Some(true)),
            ("application/grpc", None),
            ("application/grpc-websocket", None),
            ("application/grpc-web+json", Some(false)),
            ("application/grpc-web+xml", None),
        ] {
            assert_eq!(
                format(Some(&HeaderValue::from_static(value))).map(|(text, _)| text),
                text,
                "{value}"
            );
        }
    }

    #[test]
    fn trailers_are_a_frame_of_lines() {
        let trailers =
            HeaderMap::from_iter([(headers::GRPC_STATUS, HeaderValue::from_static("0"))]);
        assert_eq!(
            trailers_frame(&trailers),
            &b"\x80\0\0\0\x0fgrpc-status:0\r\n"[..]
        );
    }

    #[test]
    fn equivalent_content_types_are_accepted() {
        let name = HeaderValue::from_static("Application/gRPC-Web-Text ; charset=utf-8");
        assert_eq!(format(Some(&name)), Some((true, false)));
    }
}
