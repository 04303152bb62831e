//! `blixard inspect`.

mod command;
mod rows;

pub(crate) use command::Inspect;
#[cfg(feature = "node")]
pub(crate) use command::View;
