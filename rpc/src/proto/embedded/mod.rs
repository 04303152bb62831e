//! Values of any serde type inside of a message, in a format of their own.

mod meter;
#[cfg(feature = "json")]
mod nulled;
mod wrapper;

pub(crate) use meter::lend;
pub(crate) use wrapper::EMBEDDED;
#[cfg(feature = "json")]
pub use wrapper::Json;
pub use wrapper::Postcard;
