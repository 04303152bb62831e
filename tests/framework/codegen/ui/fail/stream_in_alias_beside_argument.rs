use blixard_rpc::{Result, Streaming, iroh_service};

type Chunks = Streaming<String>;

#[iroh_service]
trait Store {
    async fn put(&self, key: String, chunks: Chunks) -> Result<()>;
}

fn main() {}
