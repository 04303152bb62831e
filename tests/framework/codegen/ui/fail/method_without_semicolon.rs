use blixard_rpc::{Result, iroh_service};

#[iroh_service]
pub trait Notes {
    async fn read(&self, title: String) -> Result<String>
    async fn count(&self) -> Result<u32>;
}

struct Mine;

impl Notes for Mine {
    async fn read(&self, title: String) -> Result<String> {
        Ok(title)
    }
    async fn count(&self) -> Result<u32> {
        Ok(1)
    }
}

pub async fn count(notes: NotesClient) -> Result<u32> {
    notes.count().await
}

fn main() {}
