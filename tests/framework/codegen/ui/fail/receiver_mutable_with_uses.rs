use blixard_rpc::{Channel, Result, iroh_service};

#[iroh_service]
trait Store {
    async fn put(&mut self, key: String) -> Result<()>;
    async fn get(&self, key: String) -> Result<String>;
}

/// The compiler reports only the mistake in the trait, and no errors in code that uses the service.
async fn uses(channel: Channel) -> Result<String> {
    let client = StoreClient::new(channel).with(blixard_rpc::CallOptions::new());
    client.get("a".into()).await
}

fn main() {
    let _ = uses;
    println!("{}", StoreService::descriptor().name);
}
