//! [`Generation`]: tells a cluster from the one that `node recover` or `node restore` has replaced.
//!
//! A recovery skips more than a million terms of Raft, and an election takes one. A node whose term is far behind a known one thus
//! belongs to an earlier generation. Nodes of all releases report their terms, so clients recognise all of them.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use blixard_rpc::{Result, Status, internal::small_file};

use crate::durable;

/// The newest generation that a node or a client knows. A term of it is stored in their folder.
#[derive(Debug)]
pub(crate) struct Generation {
    file: PathBuf,
    term: AtomicU64,
}

impl Generation {
    /// Fails if the file exists but is unusable, because its owner would then accept the members from before the recovery.
    pub(crate) fn open(folder: &Path) -> Result<Self, String> {
        Self::in_file(folder.join("generation"))
    }

    /// Opens the generation that a node notes beside its key, so that it outlives the data folder.
    pub(crate) fn of_host(key_file: Option<&Path>) -> Result<Option<Self>, String> {
        key_file
            .map(|key| Self::in_file(durable::beside(key, ".generation")))
            .transpose()
    }

    fn in_file(file: PathBuf) -> Result<Self, String> {
        let term = match small_file::read_to_string(&file) {
            Ok(text) => text
                .trim()
                .parse()
                .map_err(|_| "it contains no term".to_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error.to_string()),
        };
        let name = file.display();
        let term = term.map_err(|why| {
            format!(
                "{name} cannot be read: {why}; repair it, or delete it to forget the last recovery"
            )
        })?;
        Ok(Self {
            file,
            term: AtomicU64::new(term),
        })
    }

    /// Returns a term of the generation, unless no recovery is known.
    pub(crate) fn term(&self) -> Option<u64> {
        Some(self.term.load(Relaxed)).filter(|it| *it > 0)
    }

    /// Notes the term of a node, if that node belongs to a later generation.
    pub(crate) fn learn(&self, term: u64) {
        if self
            .term
            .try_update(Relaxed, Relaxed, |known| {
                is_earlier(known.max(1), term).then_some(term)
            })
            .is_ok()
        {
            // With a folder that cannot be written, only this process knows the generation.
            let _ = durable::replace(&self.file, &format!("{term}\n"))
                .and_then(|()| durable::own_like(&self.file, &self.file.with_file_name(".")));
        }
    }

    /// Forgets all generations, for a cluster that begins anew with the same keys.
    pub(crate) fn forget(&self) {
        self.term.store(0, Relaxed);
        let _ = fs::remove_file(&self.file);
    }

    /// Refuses a node with this term if it belongs to an earlier generation.
    pub(crate) fn check(&self, id: u64, term: u64) -> Result<()> {
        if !is_earlier(term, self.term.load(Relaxed)) {
            return Ok(());
        }
        Err(Status::unavailable(format!(
            "node {id} belongs to the cluster from before a recovery, as {} notes: stop it, move `raft` and `revoked` out of its data folder, start it, and run `blixard member add {id}`",
            self.file.display()
        )).with_not_accepted())
    }
}

/// Returns whether a recovery lies between two terms. A node with the term 0 has no data, and belongs to no generation.
pub(crate) const fn is_earlier(term: u64, other: u64) -> bool {
    term > 0 && other.saturating_sub(term) >= 1 << 19
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_does_not_undo_a_recovery() {
        let folder = blixard_harness::folder::Folder::new("generation");
        assert_eq!(Generation::open(folder.path()).unwrap().term(), None);
        for damaged in [&b""[..], b"\xff"] {
            fs::write(folder.path().join("generation"), damaged).unwrap();
            assert!(Generation::open(folder.path()).is_err());
        }
    }

    #[test]
    fn only_a_recovery_separates_terms() {
        let recovered = 7 + (1 << 20);
        // The lost members have held elections of their own since.
        assert!(is_earlier(7, recovered) && is_earlier(100_000, recovered));
        assert!(!is_earlier(7, 100_000) && !is_earlier(recovered, 7) && !is_earlier(0, recovered));
        assert!(!is_earlier(recovered, recovered + 5) && is_earlier(recovered + 5, 2 * recovered));
    }
}
