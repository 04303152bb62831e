//! Each method has only the compiler's syntax error, whether or not it is implemented and called.

use blixard_rpc::{Result, iroh_service};

#[iroh_service]
pub trait Notes {
    async fn read(&self, title: ) -> Result<String>;
    #[rpc(idempotent)]
    async fn put(&self, #[tag(1)] title: String, #[tag(2)] text: ) -> Result<()>;
    async fn find(&self word: String) -> Result<u32>;
    async fn import(&self, Vec<u8>) -> Result<()>;
    async fn list;
    async fn count(&self) -> Result<u32>;
}

// The macro replaces the path in its output, which must not repeat the error.
#[iroh_service(crate = blixard_rpc)]
pub trait Renamed {
    async fn read(&self, title: ) -> Result<String>;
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

pub async fn call(notes: NotesClient) -> Result<u32> {
    let text = notes.read(String::new()).await?;
    notes.put(String::new(), text).await?;
    notes.count().await
}

fn main() {
    let _ = NotesServer::new(Mine);
}
