//! Text for logs and errors.

mod error_log;
mod explain;
#[cfg(any(feature = "grpc", feature = "monitor"))]
mod host;
mod log_limiter;
mod one_line;
mod secrets;

pub(crate) use error_log::log_error;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use explain::not_bound;
pub(crate) use explain::{no_answer, warn};
#[cfg(feature = "grpc")]
pub(crate) use host::is_address;
#[cfg(feature = "monitor")]
pub use host::is_from_foreign_page;
pub use log_limiter::LogLimiter;
pub use one_line::OneLine;
pub use secrets::without_secrets;
