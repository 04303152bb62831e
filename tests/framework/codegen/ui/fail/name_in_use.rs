use blixard_rpc::{Result, iroh_service};

#[iroh_service]
pub trait Vm {
    async fn start(&self) -> Result<()>;
}

#[iroh_service]
pub trait VmService {
    async fn count(&self) -> Result<u32>;
}

fn main() {}
