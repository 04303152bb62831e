use blixard_rpc::{Result, iroh_service};

#[iroh_service(prefix = "my api")]
pub trait Vm {
    async fn start(&self) -> Result<()>;
}

fn main() {}
