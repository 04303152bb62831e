//! Tests of gRPC with clients and servers that speak HTTP/2 by hand: conformance to the gRPC documents, and reactions to malformed input.
//! docs/GRPC.md lists the main reactions.

mod connections;
mod failures;
mod imported;
mod interop;
mod overload;
mod protocol;
mod roles;
pub(crate) mod support;
