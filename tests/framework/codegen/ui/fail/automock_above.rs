use blixard_rpc::{Result, iroh_service};

#[mockall::automock]
#[iroh_service]
pub trait Greeter {
    async fn greet(&self, name: String) -> Result<String>;
}

fn main() {}
