//! The configuration file of a node. Start with [`NodeConfig`].

mod file;
pub mod log;
mod provider;
mod rebinding;
mod settings;

pub(crate) use file::ConfigFile;
pub(crate) use rebinding::PageSettings;
pub(crate) use settings::ImageSettings;
pub(crate) use settings::VmSettings;
pub(crate) use settings::over_both;
pub use settings::{MemberSettings, NodeConfig, NodeSettings};
