//! The compiler reports the missing `>` and the missing `;` once each.

use blixard_rpc::{Result, iroh_service};

#[iroh_service]
pub trait Notes {
    async fn import(&self, bytes: Vec<u8)
    async fn count(&self) -> Result<u32>;
}

pub async fn call(notes: NotesClient) -> Result<u32> {
    notes.count().await
}

fn main() {}
