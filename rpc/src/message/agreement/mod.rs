//! The agreement of a client and a server on the types of a method.
//!
//! A typed client attaches a [`Claim`] to each call: the id of its method's outline. A server with
//! the same id does nothing further. Otherwise the server needs the outline itself, compares it
//! once, and keeps the verdict. It asks for an outline by refusing the call, which the client then
//! sends again. Request streams and one-way calls cannot always be sent again, so they carry their
//! outline from the start. If the client's requests have fields that the server lacks, the verdict keeps
//! the outline, with which the server checks that each request leaves them unset.
//!
//! The claim travels with the call and not with the connection, because a proxy or a group can
//! send each call to another server. Only a connection over iroh ends at one server, whose hello
//! makes the claims of equal services unnecessary.

mod claim;
mod declared;
#[cfg(feature = "transcode")]
mod described;
mod label;
mod verdicts;

pub(crate) use claim::{Claim, Claimed};
pub(crate) use declared::{Declared, ServiceId, service_id};
#[cfg(feature = "transcode")]
pub(crate) use described::Described;
pub(crate) use label::{ErrorVariant, mark_compared};
pub(crate) use verdicts::{Verdict, Verdicts};
#[cfg(feature = "fuzzing")]
pub use verdicts::{judge_outline, outline_of};
