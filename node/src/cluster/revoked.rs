//! [`Revoked`]: a synced copy of the keys that the cluster has removed.
//!
//! The replicated map is not synced after each change. After a crash, a node has an older map until
//! a leader confirms its log. Without the copy, removed keys would have their roles meanwhile.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use blixard_rpc::status::OneLine;
use tokio::task::spawn_blocking;

use super::{
    admission::{Admission, Record},
    peers::is_key,
};
use crate::durable;

/// Content of the file `revoked`: lines with [`HEAD`], a log index, and each of the keys.
#[derive(Debug)]
pub(crate) struct Revoked {
    file: PathBuf,
    /// A copy beside the key of the node, which a restore finds after the data folder is gone.
    spare: Option<PathBuf>,
    /// The log contains all the removals up to this index.
    index: u64,
    keys: BTreeSet<String>,
    is_saved: bool,
}

impl Revoked {
    /// Reads the file in a data folder. The file exists after the first removal.
    pub(crate) fn open(data: &Path, key: Option<&Path>) -> Result<Self, String> {
        Self::read(
            data.join("revoked"),
            key.map(|it| durable::beside(it, ".removed")),
        )
    }

    /// Returns the keys that this node has known as removed before it got its current data folder.
    pub(crate) fn earlier(&self) -> Result<BTreeSet<String>, String> {
        self.spare.clone().map_or_else(
            || Ok(BTreeSet::new()),
            |it| Self::read(it, None).map(|it| it.keys),
        )
    }

    fn read(file: PathBuf, spare: Option<PathBuf>) -> Result<Self, String> {
        let read = match fs::read(&file) {
            Ok(bytes) => parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| DAMAGED.to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok((0, BTreeSet::new())),
            Err(error) => Err(error.to_string()),
        };
        let (index, keys) = read.map_err(|error| format!("{}: {error}", file.display()))?;
        let is_saved = keys.is_empty() || spare.as_ref().is_none_or(|it| it.exists());
        Ok(Self {
            file,
            spare,
            index,
            keys,
            is_saved,
        })
    }

    /// Adds the removals that may be missing in the map after the log entry `applied`.
    pub(crate) fn complete(&self, admission: &mut Admission, applied: Option<u64>) {
        if applied < Some(self.index) {
            for key in &self.keys {
                if !admission.is_removed(key) {
                    admission.remove(Record::new(key));
                }
            }
        }
    }

    /// Saves the removals of a log that ends at `last`. After a failure, the next call tries again.
    pub(crate) async fn save(&mut self, admission: &Admission, last: Option<u64>) {
        let keys = admission.removed().map(|it| it.key().to_owned()).collect();
        let is_changed = self.keys != keys;
        if is_changed {
            self.index = self.index.max(last.unwrap_or_default());
            (self.keys, self.is_saved) = (keys, false);
        }
        if self.is_saved {
            return;
        }
        let head = format!("{HEAD}\n{}\n", self.index);
        let text = self.keys.iter().fold(head, |text, key| text + key + "\n");
        let (file, spare) = (self.file.clone(), self.spare.clone());
        let saved = spawn_blocking(move || {
            // The folder of the key may be read-only, which must not keep the removal from taking effect.
            if let Some(spare) = spare
                && let Err(error) = durable::replace(&spare, &text)
            {
                tracing::error!(file = ?spare, error = %OneLine(&error), "the removed keys cannot be saved for a restore: delete them from the file of roles");
            }
            durable::replace(&file, &text)
        })
        .await;
        match saved.map_err(io::Error::other).flatten() {
            Ok(()) => self.is_saved = true,
            Err(error) if is_changed => {
                tracing::warn!(file = ?self.file, error = %OneLine(&error), "the removed keys cannot be saved");
            }
            Err(_) => {}
        }
    }
}

fn parse(text: &str) -> Option<(u64, BTreeSet<String>)> {
    let mut lines = text.lines();
    lines.next().filter(|it| *it == HEAD)?;
    let index = lines.next()?.parse().ok()?;
    let keys = lines.map(|key| is_key(key).then(|| key.to_owned()));
    Some((index, keys.collect::<Option<_>>()?))
}

const HEAD: &str = "blixard-revoked 1";
const DAMAGED: &str = "the file is damaged, or a later release has written it: delete it, and the node learns the removed keys from the cluster again";
