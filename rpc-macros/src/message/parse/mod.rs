//! Parses a struct or enum into the model. All mistakes are reported at once, each on the smallest span, with the correct form.

mod allowed;
mod attributes;
mod convert;
mod enums;
mod fields;
mod message;
mod names;
mod reserved;
mod tags;

pub(super) use attributes::{has_cfg, is_helper};
pub(crate) use convert::Conversion;
pub(super) use message::message;
