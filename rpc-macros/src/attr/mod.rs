//! Reads attributes. `list` parses `key = value, ..`, `value` parses the value of a setting, `settings` defines the settings of each item,
//! and `plain` reads tags and doc comments.

mod list;
mod plain;
mod settings;
mod value;

pub(crate) use plain::{DIFFERENCES, allows_difference, docs, in_cfg_attr, tag};
pub(crate) use settings::{
    MethodSettings, VariantSettings, error_settings, method_settings, service_settings,
    variant_settings,
};
