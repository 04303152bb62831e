//! The services and messages of a target, from its reflection or from files.

mod cache;
mod catalog;
mod convert;
mod declaration;
mod files;
mod salvage;
mod target;
mod template;

pub(crate) use self::{
    cache::SchemaCache,
    catalog::{Schema, is_reflection, method_name},
    declaration::Declaration,
    files::SchemaArgs,
    target::target_or_files,
    template::template,
};
