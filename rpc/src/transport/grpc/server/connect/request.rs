//! The headers and the messages of a request.

use std::{
    error::Error as StdError,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName,
    header::{EXPECT, PROXY_AUTHORIZATION},
};
use http_body::Body as HttpBody;

use super::format::Format;
use crate::{
    call::{Amount, BodyStream, Part, check_size},
    introspection::transcode::Transcoder,
    message::{Result, Status},
    transport::grpc::protocol::{
        BodyError, Inbound, Requests,
        headers::{GRPC_ENCODING, GRPC_TIMEOUT},
        timeout,
    },
};

pub(crate) const VERSION: HeaderName = HeaderName::from_static("connect-protocol-version");

/// Replaces the headers of the protocol with those of gRPC.
pub(super) fn translate(block: &mut HeaderMap, format: Format) -> Result<()> {
    if format.is_web {
        return Ok(());
    }
    for name in [GRPC_ENCODING, GRPC_TIMEOUT, EXPECT, PROXY_AUTHORIZATION] {
        block.remove(name);
    }
    if block.remove(VERSION).is_some_and(|version| version != "1") {
        return Err(Status::invalid_argument(
            "connect-protocol-version must be 1",
        ));
    }
    if let Some(encoding) = block.remove(format.content_encoding()) {
        // Unlike the encodings of gRPC, those of HTTP ignore case (RFC 9110, section 8.4.1).
        let lower = encoding.as_bytes().to_ascii_lowercase().try_into();
        block.insert(GRPC_ENCODING, lower.unwrap_or(encoding));
    }
    if let Some(value) = block.remove("connect-timeout-ms") {
        let digits = value
            .to_str()
            .ok()
            .filter(|it| it.len() <= 10 && !it.starts_with('+'));
        let millis = digits.and_then(|digits| digits.parse().ok());
        let millis = millis.ok_or_else(|| {
            Status::invalid_argument("connect-timeout-ms must have one to ten digits")
        })?;
        block.extend(
            timeout::format(Duration::from_millis(millis)).map(|value| (GRPC_TIMEOUT, value)),
        );
    }
    Ok(())
}

/// Messages of a request. They are read and converted only when the handler asks for them, after the layers have admitted the call.
pub(super) struct Messages<B> {
    pub(super) inbound: Inbound<B>,
    /// Received part of the message of a unary call. `None` for streams.
    pub(super) unframed: Option<Vec<u8>>,
    pub(super) json: Option<Transcoder>,
    /// Limit of a message as protobuf.
    pub(super) limit_bytes: usize,
}

impl<B> BodyStream for Messages<B>
where
    B: HttpBody<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        let Self {
            inbound,
            unframed,
            json,
            limit_bytes,
        } = self.get_mut();
        let next = ready!(match unframed {
            Some(received) => inbound.poll_unframed(cx, received),
            None => inbound.poll_message(cx),
        });
        Poll::Ready(Part::of(next.map(|message| {
            let message = message.map_err(|error| {
                let is_cut = matches!(error, BodyError::Cut);
                let status = Requests::<B>::status(inbound.path(), error);
                if is_cut {
                    Status::invalid_argument(status.message())
                } else {
                    status
                }
            })?;
            let Some(json) = json else {
                return Ok(message);
            };
            let message = inbound.convert(message, |message| json.to_protobuf(message))?;
            check_size(message.len(), *limit_bytes, inbound.path())?;
            Ok(message)
        })))
    }
}
