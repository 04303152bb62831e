use blixard_rpc::{Result, iroh_service};

pub struct Plain;

#[iroh_service]
trait Store {
    async fn get(&self) -> Result<(u32, Plain)>;
}

fn main() {}
