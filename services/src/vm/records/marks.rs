//! [`Marks`]: the identities of the files that are the disks of a machine, and the rule that recognises them. No I/O.
//!
//! A path identifies nothing, because another file system or an older copy can appear below it. The content cannot carry an identity,
//! because all of a raw disk belongs to its guest. A file is therefore the disk if it is the same file as before, whoever has changed it,
//! or if it is a copy with the size and the time of the last change, as `cp -a` makes it.

use std::time::SystemTime;

use blixard_rpc::message;

use crate::vm::api::Disk;

/// The writable disks of a machine, as its node has seen them last.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Marks {
    /// Identity of the file with the records. If the records are a copy, so are the disks, and the marks say nothing about them.
    pub(crate) home: String,
    pub(crate) disks: Vec<Mark>,
}

/// The file of one disk.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mark {
    /// Name of the file in the image folder, or a slash and the position of an overlay.
    pub(crate) name: String,
    /// Inode and time of creation.
    pub(crate) file: String,
    pub(crate) size_bytes: u64,
    pub(crate) modified: SystemTime,
    /// Whether a guest may have written since. No copy is known to be complete then.
    pub(crate) is_in_use: bool,
}

/// The file that is at the path of a disk now.
#[derive(Clone)]
pub(crate) struct Sighting {
    pub(crate) mark: Mark,
    /// Whether a program has set the time of the file. Otherwise an earlier time comes from the clock.
    pub(crate) is_backdated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Missing,
    Replaced,
}

impl Marks {
    /// Returns the mark of a disk, if it was made with these records.
    pub(crate) fn of(&self, home: &str, name: &str) -> Option<&Mark> {
        self.disks
            .iter()
            .find(|it| self.home == home && it.name == name)
    }
}

impl Sighting {
    /// Returns the next mark of a disk, or `None` if this file is not the disk.
    pub(crate) fn recognise(self, known: Option<&Mark>) -> Option<Mark> {
        let (Some(known), found) = (known, &self.mark) else {
            return Some(self.mark);
        };
        let is_disk = if found.file == known.file {
            !(self.is_backdated && found.modified < known.modified)
        } else {
            !known.is_in_use
                && (found.size_bytes, found.modified) == (known.size_bytes, known.modified)
        };
        // The writes of a guest cause no commits.
        let next = if known.is_in_use && found.is_in_use {
            known
        } else {
            found
        };
        is_disk.then(|| next.clone())
    }
}

/// Returns the [name](Mark::name) of a disk, which stays the same when an edit removes other disks.
pub(crate) fn disk_name(index: usize, disk: &Disk) -> String {
    if disk.base.is_empty() {
        disk.image.clone()
    } else {
        format!("/{index}")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn mark(file: &str, second: u64, is_in_use: bool) -> Mark {
        Mark {
            name: "a.raw".to_owned(),
            file: file.to_owned(),
            size_bytes: 1,
            modified: SystemTime::UNIX_EPOCH + Duration::from_secs(second),
            is_in_use,
        }
    }

    #[test]
    fn only_the_same_file_or_a_complete_copy_is_the_disk() {
        for (case, was_in_use, file, second, is_backdated, is_disk) in [
            ("unchanged", false, "own", 5, true, true),
            ("resized by its owner", false, "own", 6, false, true),
            ("the clock was set back", true, "own", 1, false, true),
            ("copied to a new volume", false, "other", 5, true, true),
            (
                "overwritten with an older copy",
                false,
                "own",
                4,
                true,
                false,
            ),
            ("replaced by an older copy", false, "other", 4, true, false),
            ("replaced by a namesake", false, "other", 6, false, false),
            ("copied before the start", true, "other", 5, true, false),
        ] {
            let found = Sighting {
                mark: mark(file, second, false),
                is_backdated,
            };
            let expected = is_disk.then(|| found.mark.clone());
            assert_eq!(
                found.recognise(Some(&mark("own", 5, was_in_use))),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn a_running_guest_keeps_its_mark() {
        let (known, mark) = (mark("own", 5, true), mark("own", 9, true));
        assert_eq!(
            Sighting {
                mark,
                is_backdated: false
            }
            .recognise(Some(&known)),
            Some(known)
        );
    }

    #[test]
    fn copied_records_have_no_marks() {
        let marks = Marks {
            home: "here".to_owned(),
            disks: vec![mark("own", 5, false)],
        };
        assert!(marks.of("here", "a.raw").is_some() && marks.of("there", "a.raw").is_none());
    }
}
