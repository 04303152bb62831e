use blixard_rpc::{Result, iroh_service};

type Note = String;

#[iroh_service]
pub trait Notes {
    async fn read(&self, title: String) -> Result<Nate>;
}

fn main() {}
