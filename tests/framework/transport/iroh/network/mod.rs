//! Tests of calls over iroh when a server drains, limits are reached, calls are cancelled or many clients connect at once.

mod cancellations;
mod crowd;
mod direct_calls;
mod drain;
mod limits;
mod unread_streams;
