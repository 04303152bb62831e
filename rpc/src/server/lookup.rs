//! Finds the method of a call, and creates the statuses of calls without one. These statuses quote at most [`MAX_ECHO_BYTES`] of a name
//! that a peer has sent.

use crate::{
    call::Method,
    message::{Codec, MethodDescriptor, Result, ServiceDescriptor, Status, limits::MAX_PATH_BYTES},
};

/// Returns the method of `service` that a request addresses.
///
/// # Errors
/// Returns `UNIMPLEMENTED` if the service has no such method. Returns [`Status::wrong_codec`] if a caller in this process has another
/// version of the service and encoded the call in postcard.
pub(super) fn resolve(
    service: &'static ServiceDescriptor,
    method: &Method,
    codec: Codec,
) -> Result<&'static MethodDescriptor> {
    if let Method::Known(known) = method {
        let callers_service = known.service();
        if std::ptr::eq(callers_service, service) {
            return Ok(known);
        }
        if codec == Codec::Postcard && !same_schema(callers_service, service) {
            return Err(Status::wrong_codec(known.path));
        }
    }
    let path = method.path();
    method_at(service, path).ok_or_else(|| {
        let name = path.rsplit('/').next().unwrap_or(path);
        no_such_method(service.name, name)
    })
}

pub(super) fn method_at(
    service: &'static ServiceDescriptor,
    path: &str,
) -> Option<&'static MethodDescriptor> {
    service.methods.iter().find(|method| method.path == path)
}

/// Returns the service of a path: `demo.v1.Greeter` for `/demo.v1.Greeter/Greet`.
pub(super) fn service_of(path: &str) -> Option<&str> {
    let (service, _) = path.strip_prefix('/')?.split_once('/')?;
    Some(service)
}

/// Returns whether a path consists of two names and fits into a request on every transport.
///
/// Only such paths are forwarded. Another server may resolve `..`, `%2f` or a query, and so run a method that the layers have not permitted.
pub(super) fn is_plain(path: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty()
            && !name.starts_with('.')
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let names = path
        .strip_prefix('/')
        .and_then(|names| names.split_once('/'));
    path.len() <= MAX_PATH_BYTES
        && names.is_some_and(|(service, method)| is_name(service) && is_name(method))
}

/// Returns whether calls between the two versions of a service can be encoded in postcard.
pub(super) fn same_schema(a: &'static ServiceDescriptor, b: &'static ServiceDescriptor) -> bool {
    std::ptr::eq(a, b) || (a.name == b.name && a.fingerprint() == b.fingerprint())
}

pub(super) fn no_such_method(service: &str, method: &str) -> Status {
    Status::unimplemented(format!(
        "{} has no method {:?}; is the server older than the client?",
        shortened(service),
        shortened(method)
    ))
    .with_not_accepted()
}

pub(super) fn no_such_service(service: &str) -> Status {
    Status::unimplemented(format!(
        "no service {:?} is served here",
        shortened(service)
    ))
    .with_not_accepted()
}

pub(super) fn not_a_path(path: &str) -> Status {
    Status::unimplemented(format!(
        "{:?} is not a path such as \"/package.Service/Method\"",
        shortened(path)
    ))
    .with_not_accepted()
}

/// Truncates a name that a peer has sent.
fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_ECHO_BYTES)]
}

/// Maximum number of bytes of a peer's name that a status quotes.
const MAX_ECHO_BYTES: usize = 128;
