//! Text for logs and errors.

mod explain;
mod one_line;
mod secrets;

#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use explain::not_bound;
pub(crate) use explain::{no_answer, warn};
pub use one_line::OneLine;
pub use secrets::without_secrets;
