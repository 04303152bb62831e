//! Texts by which the program refers to itself.

/// Line that a node prints when it is ready.
pub const READY: &str = "ready";

/// Version and commit of this build, such as `0.1.0+70ceeb4a1b`.
pub const VERSION: &str = env!("BLIXARD_VERSION");
