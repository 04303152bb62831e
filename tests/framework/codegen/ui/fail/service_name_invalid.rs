use blixard_rpc::{Result, iroh_service};

#[iroh_service(name = "My Store")]
trait Store {
    async fn get(&self, key: String) -> Result<String>;
}

fn main() {}
