//! The typed details of a [`Status`], and the safe display of text that peers have chosen.

pub(crate) mod error;

pub use crate::text::{OneLine, without_secrets};
pub use error::Detail;
pub(crate) use error::{Result, Status, causes};
