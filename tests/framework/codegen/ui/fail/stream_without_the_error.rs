#![deny(deprecated)]

use blixard_rpc::{Result, RpcError, Status, Streaming, iroh_service};

#[derive(Debug, RpcError)]
pub enum ChatError {
    #[rpc(code = "PERMISSION_DENIED", message = "banned")]
    Banned,
    Other(Status),
}

#[iroh_service]
pub trait Chat {
    async fn talk(&self, lines: Streaming<String>) -> Result<Streaming<String>, ChatError>;
}

fn main() {}
