//! Calls with GET, whose message is in the query.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderValue, header::CONTENT_ENCODING, request::Parts};
use percent_encoding::percent_decode_str;
use prost_reflect::MethodDescriptor;
use prost_types::method_options::IdempotencyLevel;

use super::{format::Format, request::VERSION};
use crate::message::{Result, Status};

/// Returns whether a method may be called with GET.
pub(super) fn allows(method: &MethodDescriptor) -> bool {
    let options = method.method_descriptor_proto().options.as_ref();
    options.is_some_and(|it| it.idempotency_level() == IdempotencyLevel::NoSideEffects)
        && !method.is_client_streaming()
        && !method.is_server_streaming()
}

/// Returns the format that a query names.
pub(super) fn format(query: &str) -> Option<Format> {
    let is_json = match &parameter(query, "encoding")?[..] {
        b"json" => true,
        b"proto" => false,
        _ => return None,
    };
    Some(Format {
        is_json,
        ..Format::JSON
    })
}

/// Moves the query into the headers that a POST would have, and returns the message.
pub(super) fn take_message(parts: &mut Parts) -> Result<Bytes> {
    let invalid = |what| Status::invalid_argument(format!("the query needs {what}"));
    let uri = parts.uri.clone();
    let get = |name| parameter(uri.query().unwrap_or_default(), name);
    // Caches tell responses apart by their URL, so only the query may select the form of the JSON.
    match get("connect").as_deref() {
        None => parts.headers.remove(VERSION),
        Some(b"v1") => parts.headers.insert(VERSION, 1.into()),
        Some(_) => return Err(invalid("connect=v1")),
    };
    parts.headers.remove(CONTENT_ENCODING);
    if let Some(name) = get("compression") {
        let name = HeaderValue::try_from(name).map_err(|_| invalid("the name of a compression"))?;
        parts.headers.insert(CONTENT_ENCODING, name);
    }
    let path = http::uri::Builder::from(uri.clone()).path_and_query(uri.path());
    parts.uri = path.build().map_err(|_| invalid("a path"))?;
    let mut message = get("message").ok_or_else(|| invalid("the parameter `message`"))?;
    if get("base64").is_some_and(|it| it == b"1") {
        while message.pop_if(|last| *last == b'=').is_some() {}
        message = URL_SAFE_NO_PAD
            .decode(message)
            .map_err(|_| invalid("`message` in base64 for URLs"))?;
    }
    Ok(message.into())
}

fn parameter(query: &str, name: &str) -> Option<Vec<u8>> {
    let value = query
        .split('&')
        .find_map(|it| it.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(&value.replace('+', " ")).collect())
}
