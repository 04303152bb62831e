//! The services and messages of a target, from its reflection or from files.

mod catalog;
mod convert;
mod declaration;
mod files;
mod template;

pub(crate) use self::{
    catalog::{Schema, is_reflection, method_name},
    declaration::Declaration,
    files::SchemaArgs,
    template::template,
};
