//! The rows of `peers width`, and the clients that blixard-rpc shares with its rivals.

mod caller;
mod case;
pub(crate) mod codec;
pub(crate) mod json;
pub(crate) mod python;

pub(crate) use self::{
    caller::{Caller, caller, echo, expect, turn},
    case::{Call, Case, Interface, ONE_WAY_BURST, Types},
};
