//! The [`Message`] trait, and the encoding of whole messages in both codecs.

mod fingerprint;
mod lent;
mod postcard;
mod single;
mod traits;
mod wellknown;
mod whole;

pub(crate) use self::{fingerprint::fingerprint, lent::Arguments};
pub use self::{
    lent::{Layout, Lent},
    traits::Message,
    whole::{BOXED, Encode, FIELDS, MESSAGE, Whole},
};
