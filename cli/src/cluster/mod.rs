//! The commands that operate nodes (feature `node`).

mod command;
mod format;
mod image;
mod kv;
mod member;
mod node;
mod nodes;
mod transport;
mod trash;
mod vm;

pub(crate) use command::ClusterCommand;
