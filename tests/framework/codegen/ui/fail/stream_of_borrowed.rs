use blixard_rpc::{Result, Streaming, iroh_service};

#[iroh_service]
trait Store {
    async fn put(&self, chunks: Streaming<&[u8]>) -> Result<()>;
}

fn main() {}
