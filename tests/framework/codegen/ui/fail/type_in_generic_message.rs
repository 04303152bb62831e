use blixard_rpc::{Result, iroh_service};

pub struct Plain;

#[blixard_rpc::message]
pub struct Page<T> {
    items: Vec<T>,
}

#[iroh_service]
trait Store {
    async fn list(&self) -> Result<Page<Plain>>;
}

fn main() {}
