//! Helpers that accompany a call until it ends: they enforce its deadline, observe it, or hold a part of its request.

mod expiry;
mod observer;
mod original;
mod shared_body;

pub(crate) use self::{
    expiry::{Expiry, Side},
    observer::{Observer, with_observer},
    original::Original,
    shared_body::{BodyGuard, SharedBody, lend},
};
