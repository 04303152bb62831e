//! [`Folder`]: a temporary folder for a test.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};

/// Temporary folder. Dropping it deletes the folder, except after a panic, so that the files of a failed test can be examined.
#[derive(Debug)]
pub struct Folder(PathBuf);

impl Folder {
    /// Creates an empty folder. Its path contains `name` and the id of the process.
    ///
    /// # Panics
    /// Panics if the folder cannot be created.
    #[must_use]
    pub fn new(name: &str) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = env::temp_dir().join(format!("blixard-{name}-{}-{next}", std::process::id()));
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).expect("a temporary folder can be created");
        Self(folder)
    }

    /// Returns the path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        #[cfg(unix)]
        end_guests(&self.0);
        if std::thread::panicking() {
            println!("the files are in {}", self.0.display());
        } else {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

/// Kills the QEMU processes that use files in the folder. They survive a node that a test has killed.
#[cfg(unix)]
fn end_guests(folder: &Path) {
    use rustix::process::{Pid, Signal, kill_process};

    let folder = format!("{}/", folder.display());
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let words = fs::read_to_string(entry.path().join("cmdline")).unwrap_or_default();
        let pid = entry.file_name().to_str().and_then(|it| it.parse().ok());
        if let Some(pid) = pid.and_then(Pid::from_raw)
            && words.contains("qemu-system")
            && words.contains(&folder)
        {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}
