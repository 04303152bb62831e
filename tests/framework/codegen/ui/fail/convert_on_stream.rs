use blixard_rpc::{Result, Streaming, iroh_service};

#[iroh_service]
trait Store {
    async fn put(&self, #[convert(text)] chunks: Streaming<String>) -> Result<()>;
}

fn main() {}
