use blixard_rpc::{Result, Streaming, iroh_service};

#[iroh_service]
trait Store {
    async fn put(&self, #[tag(1)] chunks: Streaming<String>) -> Result<()>;
}

fn main() {}
