use blixard_rpc::{Result, iroh_service};

#[iroh_service]
trait Store {
    async fn with(&self, key: String) -> Result<String>;
}

fn main() {}
