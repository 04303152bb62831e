use blixard_rpc::{Result, iroh_service};

#[blixard_rpc::message]
pub struct Note {}

#[iroh_service]
trait Store {
    async fn get(&self, key: String) -> Note;
    async fn count(&self) -> Result<u32>;
}

fn main() {}
