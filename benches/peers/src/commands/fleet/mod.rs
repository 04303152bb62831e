//! `peers fleet`: reverse calls, a hub with many agents, and a group that loses a member.

mod measure;
mod roles;

pub(crate) use self::{measure::run, roles::play};
