//! [`Format`]: the four content types of the protocol, and the headers that depend on them.

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE},
};

use crate::transport::grpc::protocol::headers::{GRPC_ACCEPT_ENCODING, GRPC_ENCODING};

#[derive(Clone, Copy, Debug)]
pub(super) struct Format {
    pub(super) is_stream: bool,
    pub(super) is_json: bool,
    /// Whether the call uses the headers and the trailers of gRPC-Web.
    pub(super) is_web: bool,
}

impl Format {
    pub(super) const JSON: Self = Self {
        is_stream: false,
        is_json: true,
        is_web: false,
    };

    /// gRPC-Web with JSON. Its calls of all shapes have the frames of a Connect stream.
    pub(super) const WEB: Self = Self {
        is_stream: true,
        is_json: true,
        is_web: true,
    };

    /// Returns the format of a request, or `None` for other content types and for character sets other than UTF-8.
    pub(super) fn of(headers: &HeaderMap) -> Option<Self> {
        let text = headers
            .get(CONTENT_TYPE)?
            .to_str()
            .ok()?
            .to_ascii_lowercase();
        let mut parts = text.split(';').map(str::trim);
        let subtype = parts.next()?.strip_prefix("application/")?;
        let stream = subtype.strip_prefix("connect+");
        let is_json = match stream.unwrap_or(subtype) {
            "json" => true,
            "proto" => false,
            _ => return None,
        };
        let mut charsets = parts.filter_map(|parameter| parameter.strip_prefix("charset="));
        charsets
            .all(|charset| matches!(charset.trim_matches('"'), "utf-8" | "utf8"))
            .then_some(Self {
                is_stream: stream.is_some(),
                is_json,
                is_web: false,
            })
    }

    pub(super) const fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match (self.is_stream, self.is_json) {
            _ if self.is_web => "application/grpc",
            (false, true) => "application/json",
            (false, false) => "application/proto",
            (true, true) => "application/connect+json",
            (true, false) => "application/connect+proto",
        })
    }

    pub(super) const fn content_encoding(self) -> HeaderName {
        if self.is_web {
            GRPC_ENCODING
        } else if self.is_stream {
            HeaderName::from_static("connect-content-encoding")
        } else {
            CONTENT_ENCODING
        }
    }

    pub(super) const fn accept_encoding(self) -> HeaderName {
        if self.is_web {
            GRPC_ACCEPT_ENCODING
        } else if self.is_stream {
            HeaderName::from_static("connect-accept-encoding")
        } else {
            ACCEPT_ENCODING
        }
    }
}
