//! gRPC clients: connections that this crate opens itself, and calls over services of tower.

mod call;
mod cancellations;
mod confirm;
mod connection;
mod connector;

mod happy_eyeballs;
mod hosted;
mod pins;
mod refusals;
mod streams;
mod tower;
mod tunnel;

pub use self::{
    connection::GrpcConnection,
    connector::{GrpcConnector, GrpcPeer},
    tower::Grpc,
};
