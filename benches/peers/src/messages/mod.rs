//! The payloads and messages that all stacks send.

pub(crate) mod data;
pub(crate) mod machine;
pub(crate) mod shapes;
