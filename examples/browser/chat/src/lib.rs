//! The services of the chat. The server and the page compile this same file.

use blixard_rpc::{Result, Streaming, iroh_service, message};

#[cfg(target_family = "wasm")]
mod page;

/// The service of the server.
#[iroh_service(package = "chat.v1")]
pub trait Room {
    /// Sends a line to everyone. `inline` keeps the lines of a page in order.
    #[rpc(inline, deadline = "10s", max_message = "4KiB")]
    async fn say(&self, name: String, text: String) -> Result<()>;

    /// Returns the recent lines that are newer than `after_micros`, and then each new line.
    async fn follow(&self, after_micros: u64) -> Result<Streaming<Line>>;
}

/// The service of each page, which the server calls.
#[iroh_service(package = "chat.v1")]
pub trait Guest {
    /// Shows the number of connected pages.
    #[rpc(oneway)]
    async fn online(&self, pages: u32);
}

/// One line of the chat.
#[message]
#[derive(Clone, Debug)]
pub struct Line {
    /// Unix time, which increases with each line.
    pub micros: u64,
    pub name: String,
    pub text: String,
}
