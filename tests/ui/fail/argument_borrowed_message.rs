use blixard_rpc::{Result, iroh_service};

#[blixard_rpc::message]
pub struct Note {}

#[iroh_service]
pub trait Notes {
    async fn put(&self, note: &Note) -> Result<()>;
}

fn main() {}
