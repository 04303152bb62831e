//! HTTP/2 clients and the service that the tests call.

pub(crate) mod frames;
pub(crate) mod raw;
pub(crate) mod target;
