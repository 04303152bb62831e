//! RPC stacks, one file each. Each follows the documentation of its stack.

mod bare_h2;
mod checks;
mod iroh_headers;
mod iroh_inline;
mod iroh_streams;
mod iroh_tasks;
pub(crate) mod irpc;
mod others;
mod ours;
mod ours_grpc;
mod ours_iroh;
mod ours_memory;
mod pair;
mod served;
mod tarpc;
mod tls;
mod tonic;
mod unix;

pub(crate) use bare_h2::bare_h2;
pub(crate) use iroh_headers::IrohHeaders;
pub(crate) use iroh_inline::IrohInline;
pub(crate) use iroh_streams::IrohStreams;
pub(crate) use iroh_tasks::IrohTasks;
pub(crate) use irpc::Irpc;
pub(crate) use others::others;
pub(crate) use ours::{BenchClient, router};
pub(crate) use ours_grpc::OursGrpc;
pub(crate) use ours_iroh::OursIroh;
pub(crate) use ours_memory::OursMemory;
pub(crate) use pair::Pair;
pub(crate) use served::Served;
pub(crate) use tarpc::Tarpc;
pub(crate) use tls::Tls;
pub(crate) use tonic::Tonic;
pub(crate) use unix::Unix;
