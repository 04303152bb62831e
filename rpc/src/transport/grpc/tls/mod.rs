//! TLS for clients and servers: configuration, certificates and keys, and errors that name the cause.

mod authorities_file;
mod certificate_files;
mod certified;
mod config;
mod error;
mod key_link;
mod public_key;
mod verifier;

pub(super) use self::{config::peer, error::is_certificate_refusal, public_key::PublicKey};
pub use self::{
    config::{ClientTls, ServerTls},
    key_link::key_link,
};
