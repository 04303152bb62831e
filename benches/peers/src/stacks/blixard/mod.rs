//! blixard-rpc: its two services, the ways to reach them, and its Raft transport.

mod bench;
mod grpc;
mod iroh;
mod memory;
mod others;
pub(crate) mod raft;
mod served;
pub(crate) mod width;

pub(crate) use self::{
    bench::{BenchClient, router},
    grpc::OursGrpc,
    iroh::OursIroh,
    memory::OursMemory,
    others::others,
    served::Served,
};
