use blixard_rpc::{Result, Streaming, iroh_service};

pub struct Plain;

#[iroh_service]
trait Store {
    async fn put(&self, key: String, values: Streaming<Plain>) -> Result<()>;
}

fn main() {}
