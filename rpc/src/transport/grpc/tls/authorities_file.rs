//! [`AuthoritiesFile`]: trusted authorities in a file, which may be replaced at run time.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
};

use crate::{
    message::Result,
    platform::{lock, small_file},
};

/// The TLS configuration for the current content of a file.
pub(super) struct AuthoritiesFile<C> {
    path: PathBuf,
    /// The last content, and the configuration for the last valid one. `None` before the first change.
    current: Mutex<(Vec<u8>, Option<Arc<C>>)>,
}

impl<C> AuthoritiesFile<C> {
    /// Watches a file whose `content` is in use. Returns `None` for a pipe, which can be read only once.
    pub(super) fn watch(path: PathBuf, content: Vec<u8>) -> Option<Arc<Self>> {
        path.is_file().then(|| {
            Arc::new(Self {
                path,
                current: Mutex::new((content, None)),
            })
        })
    }

    /// Returns the configuration if the file has ever changed. A new configuration resumes no sessions
    /// of the old one.
    pub(super) fn changed(&self, build: impl FnOnce(&[u8]) -> Result<C>) -> Option<Arc<C>> {
        let mut current = lock(&self.current);
        if let Ok(content) = small_file::read(&self.path)
            && content != current.0
        {
            match build(&content) {
                Ok(config) => current.1 = Some(Arc::new(config)),
                Err(status) => {
                    tracing::warn!(path = ?self.path, %status, "the previous authorities stay in use")
                }
            }
            current.0 = content;
        }
        current.1.clone()
    }
}
