use blixard_rpc::{Result, iroh_service};

pub struct Plain;

#[iroh_service]
trait Store {
    async fn put(&self, key: String, value: Plain) -> Result<()>;
}

fn main() {}
