use blixard_rpc::{Result, iroh_service, message};

#[message]
#[derive(Clone, Debug)]
pub struct Note {
    pub title: String,
    pub tex
}

#[iroh_service]
pub trait Notes {
    async fn read(&self, title: String) -> Result<Note>;
    async fn put(&self, note: Note, at: u32) -> Result<u32>;
}

fn main() {}
