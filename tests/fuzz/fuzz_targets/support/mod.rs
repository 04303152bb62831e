//! Helpers of the targets whose checks are not in the library.

#![allow(dead_code, reason = "each target uses a part")]

use std::{
    env, fs,
    path::{Path, PathBuf},
    process,
    sync::LazyLock,
};

use tokio::runtime::{Builder, Runtime};

/// Returns a temporary folder for this process. `.ci/tools/fuzz` deletes the folder.
pub fn folder() -> &'static Path {
    static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
        let path = env::temp_dir().join(format!("blixard-fuzz-{}", process::id()));
        fs::create_dir(&path).unwrap();
        path
    });
    &FOLDER
}

/// Writes a file in [`folder`], and returns its path.
pub fn file(name: &str, content: &[u8]) -> PathBuf {
    let path = folder().join(name);
    // ext4 writes a truncated file to the disk when the file is closed.
    let _ = fs::remove_file(&path);
    fs::write(&path, content).unwrap();
    path
}

/// Creates a runtime on which a sleep ends as soon as all tasks wait.
pub fn runtime() -> Runtime {
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
}
