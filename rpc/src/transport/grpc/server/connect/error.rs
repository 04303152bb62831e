//! Statuses and trailing metadata as JSON, and the HTTP status of each code.

use base64::Engine as _;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use crate::{
    message::{Code, Metadata, SizeLimits, Status},
    transport::grpc::protocol::{
        headers::{self, BASE64},
        status::cut,
    },
};

/// Returns the JSON of an error.
pub(super) fn to_json(status: &Status, sizes: SizeLimits) -> Value {
    let status = &*status.for_peer();
    let code = match status.code() {
        Code::Cancelled => "canceled".to_owned(),
        Code::Ok => "unknown".to_owned(),
        code => code.name().to_ascii_lowercase(),
    };
    let mut error = json!({ "code": code, "message": cut(status.message(), sizes) });
    if !status.details().is_empty() {
        let details = status.details().iter();
        error["details"] = details
            .map(|detail| json!({ "type": detail.type_url.rsplit('/').next(), "value": BASE64.encode(&detail.value) }))
            .collect();
    }
    error
}

/// Returns the JSON of the last frame of a stream.
pub(super) fn end_of_stream(
    error: Option<&Status>,
    trailers: &Metadata,
    sizes: SizeLimits,
) -> Value {
    let mut end = json!({});
    if let Some(status) = error {
        end["error"] = to_json(status, sizes);
    }
    let trailers = as_headers(trailers, sizes);
    for name in trailers.keys() {
        let values = trailers.get_all(name).iter();
        end["metadata"][name.as_str()] = values.filter_map(|value| value.to_str().ok()).collect();
    }
    end
}

/// Encodes metadata. Metadata over its limit is left out, so that an error still reaches the client.
pub(super) fn as_headers(metadata: &Metadata, sizes: SizeLimits) -> HeaderMap {
    let mut block = HeaderMap::new();
    if sizes.of_responses().allow(metadata) {
        headers::write(metadata, &mut block);
    }
    block
}

pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}
