//! A method that ends early has only the compiler's syntax error, and hides no other method.

use blixard_rpc::{Result, iroh_service};

#[iroh_service]
pub trait Notes {
    async fn clear(&self)
    async fn size(&self): Result<u32>;
    async fn read(&self, title: String) -> Result<
    #[rpc(idempotent)]
    async fn count(&self) -> Result<u32>;
}

#[iroh_service]
pub trait WithoutName {
    async fn
}

#[iroh_service]
pub trait OnlyAttribute {
    #[rpc(oneway)]
}

struct Mine;

impl Notes for Mine {
    async fn count(&self) -> Result<u32> {
        Ok(1)
    }
}

pub async fn call(notes: NotesClient) -> Result<u32> {
    Ok(notes.size().await? + notes.count().await?)
}

fn main() {
    let _ = NotesServer::new(Mine);
}
