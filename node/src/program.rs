//! Texts by which the program refers to itself.

/// Returns the words before a command: `blixard node`, or `node` in the example.
pub(crate) fn program() -> &'static str {
    if std::env::current_exe().is_ok_and(|it| it.ends_with("blixard")) {
        "blixard node"
    } else {
        "node"
    }
}

/// Line that a node prints when it is ready.
pub const READY: &str = "ready";

/// Version and commit of this build, such as `0.1.0+70ceeb4a1b`.
pub const VERSION: &str = env!("BLIXARD_VERSION");
