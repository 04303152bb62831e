//! A service whose explicit names satisfy the default rules of `buf`, so the derived names must satisfy them as well.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, RpcError, Status, Streaming, iroh_service, message};
use bytes::Bytes;

/// Article and its quantity.
#[message]
#[derive(Clone, Debug, PartialEq)]
#[reserved(9, "colour")]
pub(crate) struct StockServiceCountResponse {
    pub(crate) article: String,
    pub(crate) count: u64,
    pub(crate) state: State,
    pub(crate) place: Option<Place>,
    pub(crate) since: Option<SystemTime>,
    pub(crate) by_store: HashMap<String, u32>,
}

/// State of an article.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Unspecified,
    Sold,
    #[deprecated]
    OnItsWay,
    #[unknown]
    Other(i32),
}

/// Location of an article.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Place {
    Nowhere,
    Shelf(u32),
    Box { number: u32, label: Option<String> },
}

/// Manages a stock of articles.
///
/// Lists, as in [`watch`](Stock::watch):
///  - of one line,
///  - of another.
#[iroh_service(package = "stock.v1", name = "StockService")]
pub(crate) trait Stock {
    /// Counts an article.
    #[rpc(idempotent)]
    async fn count(&self, article: String) -> Result<StockServiceCountResponse>;
    /// Adds articles to the stock.
    async fn put(
        &self,
        /// Name of the article.
        article: String,
        /// Number of articles to add.
        count: u32,
        within: Option<Duration>,
    ) -> Result<()>;
    async fn watch(&self, articles: u64) -> Result<Streaming<bool>>;
    async fn upload(&self, parts: Streaming<Bytes>) -> Result<u64>;
    async fn talk(&self, words: Streaming<String>) -> Result<Streaming<String>>;
    async fn stop(&self) -> Result<(), OtherError>;
    async fn take(&self, article: String, count: u64) -> Result<(), StockError>;
    async fn find(&self, article: String) -> Result<String, StockError>;
    /// Returns an error without a typed detail.
    async fn lose(&self, article: String) -> Result<(), Status>;
    #[deprecated]
    #[rpc(oneway)]
    async fn note(&self, text: String);
}

/// Error of a method of the stock.
#[derive(Debug, RpcError)]
#[rpc(package = "stock.v1")]
#[reserved(1, "lost")]
pub(crate) enum StockError {
    /// The stock has fewer articles than requested.
    #[rpc(code = "OUT_OF_RANGE", message = "only {0} are left")]
    #[tag(2)]
    TooFew(u64),
    #[rpc(code = "NOT_FOUND", message = "nothing is called {name}")]
    #[deprecated]
    Unknown { name: String },
    #[rpc(status)]
    Other(Status),
}

/// Error in another package. Its detail must not be part of this schema.
#[derive(Debug, RpcError)]
#[rpc(package = "elsewhere.v1")]
pub(crate) enum OtherError {
    #[rpc(message = "it is gone")]
    Gone,
    #[rpc(status)]
    Other(Status),
}
