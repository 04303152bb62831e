//! The configuration file of a node. Start with [`NodeConfig`].

pub mod external;
mod file;
pub mod log;
mod rebinding;
mod settings;

pub(crate) use file::ConfigFile;
pub(crate) use rebinding::PageSettings;
pub(crate) use settings::over_both;
pub use settings::{
    Carry, ImageSettings, MemberSettings, NodeConfig, NodeSettings, RaftSettings, VmSettings,
};
