use blixard_rpc::{Result, iroh_service};

pub struct Plain;

#[iroh_service]
trait Store {
    async fn put(&self, key: &str, values: &[Plain]) -> Result<()>;
}

fn main() {}
