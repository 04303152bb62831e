use blixard_rpc::{Result, iroh_service};

#[blixard_rpc::message]
pub struct Note {
    pub title: Aaaa,
    pub tags: Vec<Bbbb>,
}

#[iroh_service]
pub trait Notes {
    async fn one(&self, tags: Vec<Cccc>) -> Result<Vec<Dddd>>;
    async fn two(&self, tags: Vec<Eeee>, limit: Ffff) -> Result<u32, Gggg>;
    async fn all(&self) -> Result<blixard_rpc::Streaming<Hhhh>>;
}

fn main() {}
