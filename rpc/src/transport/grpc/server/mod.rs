//! The gRPC server: accepts connections, serves HTTP/2 and HTTP/1.1 on them, and passes calls to a router.

mod call;
mod caller;
#[cfg(feature = "grpc-connect")]
mod connect;
mod connection;
mod foreign;
mod grpc_server;
#[cfg(feature = "grpc-web")]
mod grpc_web;
mod handshake;
#[cfg(feature = "grpc-web")]
mod http1;
mod http2;
mod in_flight;
mod link_offer;
mod listener;
mod mounted;
mod protocols;
mod refusal;
mod respond;
#[cfg(feature = "grpc-connect")]
mod routing;
mod shutdown;
mod state;
mod tonic_service;
mod tower;

mod unsent;
mod woken;

pub(crate) use self::listener::{Place, bind};
pub(super) use self::tonic_service::{TonicService, answer_by_tonic};
#[cfg(feature = "fuzzing")]
pub(super) use self::{call::MessageOptions, http2::serve as serve_http2, state::ServerState};
pub use self::{
    grpc_server::{GrpcHandle, GrpcServer},
    mounted::MountedServer,
    tower::GrpcService,
};
