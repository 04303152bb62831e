//! Targets: their addresses, their saved names, and connections to them.

mod address;
mod credentials;
mod folder;
mod remote;
mod saved;
mod sizes;

pub(crate) use self::{
    address::{Address, parse_key, parse_relay},
    credentials::{Credentials, read_key},
    folder::default_key_file,
    remote::{Remote, TargetArgs, Transport, path_of},
    saved::{Saved, Targets},
};
pub(crate) use sizes::BufferArgs;
