use blixard_rpc::{Result, iroh_service};

#[iroh_service]
pub trait Notes {
    async fn read(&self, title: String) -> Result<Strin>;
}

fn main() {}
