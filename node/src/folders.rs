//! [`Folders`]: notices that a folder of the node is gone, or that another one is at its path.
//!
//! A running node keeps its databases open, so they go on working after their disk was detached, while every path leads somewhere else.
//! Across a restart, the cluster recognises the data folder, and the data folder recognises the image folders by a random label in them.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use blixard_rpc::{internal::small_file, transport::iroh::SecretKey};
use blixard_services::data_folder::file_identity;

use crate::durable;

#[derive(Debug)]
pub(crate) struct Folders {
    data: PathBuf,
    /// The files and folders in `data` that the node has opened, with their identities.
    opened: Mutex<Vec<(PathBuf, String)>>,
    /// The image folders, each with the identity under which this process has accepted it.
    images: Mutex<Vec<(PathBuf, Option<String>)>>,
}

impl Folders {
    pub(crate) fn new(data: &Path, mut images: Vec<PathBuf>) -> Self {
        images.dedup();
        Self {
            data: data.to_owned(),
            opened: Mutex::default(),
            images: Mutex::new(images.into_iter().map(|it| (it, None)).collect()),
        }
    }

    /// Notes the identities of files in the data folder, after a service has opened them.
    pub(crate) fn hold(&self, names: &[&str]) {
        let paths = names.iter().map(|it| self.data.join(it));
        lock(&self.opened).extend(paths.filter_map(|it| Some((it.clone(), with_device(&it)?))));
    }

    /// Checks that the paths in the data folder lead to the files that the node has opened.
    pub(crate) fn check_data(&self) -> Result<(), String> {
        let opened = lock(&self.opened).clone();
        match opened
            .iter()
            .find(|(path, known)| with_device(path).as_ref() != Some(known))
        {
            Some((path, _)) => Err(format!(
                "{} is gone or was replaced while the node runs: mount the disk again, or restart the node",
                path.display()
            )),
            None => Ok(()),
        }
    }

    /// Checks the data folder and the image folders.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.check_data().and_then(|()| self.check_images())
    }

    /// Checks the image folders against the notes in the data folder, which must have passed its check. A folder without a note is
    /// accepted, and gets one.
    pub(crate) fn check_images(&self) -> Result<(), String> {
        let file = self.data.join(NOTES);
        for (folder, accepted) in lock(&self.images).iter_mut() {
            let notes = match small_file::read_to_string(&file) {
Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
notes => notes.map_err(|error| format!("{} cannot be read: {error}; repair it, or mount the image folder and delete this file", file.display()))?,
};
            let found = fs::metadata(&folder).ok().map(|it| file_identity(&it));
            match judge(
                noted(&notes, folder),
                label(folder).as_deref(),
                accepted.as_deref(),
                found.as_deref(),
            ) {
                Verdict::Known => {}
                // A folder that cannot be written gets no label, and receives no disks either.
                Verdict::New => {
                    let _ = labelled(folder).and_then(|label| {
                        durable::replace(&file, &format!("{notes}{label} {folder:?}\n"))
                    });
                }
                Verdict::Wrong => {
                    return Err(format!(
                        "the image folder {} is gone, or is not the one that the node knows: mount its disk; to continue with the folder that is there now, delete {}",
                        folder.display(),
                        file.display()
                    ));
                }
            }
            *accepted = found;
        }
        Ok(())
    }
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Known,
    New,
    Wrong,
}

/// Compares the label of an image folder with its note, and its identity with the one that this process has accepted. A copy has the same
/// label, so an operator can move the folder to another disk while the node is stopped.
fn judge(
    noted: Option<&str>,
    label: Option<&str>,
    accepted: Option<&str>,
    found: Option<&str>,
) -> Verdict {
    match (noted, found) {
        (None, Some(_)) => Verdict::New,
        (Some(_), Some(found)) if noted == label && accepted.is_none_or(|it| it == found) => {
            Verdict::Known
        }
        _ => Verdict::Wrong,
    }
}

fn noted<'a>(notes: &'a str, folder: &Path) -> Option<&'a str> {
    let end = format!(" {folder:?}");
    notes.lines().find_map(|it| it.strip_suffix(&end))
}

fn label(folder: &Path) -> Option<String> {
    small_file::read_to_string(folder.join(LABEL))
        .ok()?
        .split_whitespace()
        .next()
        .map(str::to_owned)
}

/// Returns the label of a folder, which it may have to create. Several nodes can share the folder, so the first label stays.
fn labelled(folder: &Path) -> io::Result<String> {
    if let Some(label) = label(folder) {
        return Ok(label);
    }
    let random = hex::encode(&SecretKey::generate().to_bytes()[..16]);
    let new = folder.join(format!("{LABEL}.{random}"));
    let linked = durable::write_private(&new, &(random + "\n"))
        .and_then(|()| fs::hard_link(&new, folder.join(LABEL)));
    // Some file systems have no links.
    if linked.is_err_and(|it| it.kind() != io::ErrorKind::AlreadyExists)
        && fs::metadata(&new)?.len() > 0
    {
        fs::rename(&new, folder.join(LABEL))?;
    } else {
        fs::remove_file(new)?;
    }
    durable::sync(&folder.join(LABEL))?;
    label(folder).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// A snapshot of a file system has the same inodes. The device stays the same while a file on it is open.
fn with_device(path: &Path) -> Option<String> {
    fs::metadata(path)
        .ok()
        .map(|it| format!("{} {}", it.dev(), file_identity(&it)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// File in the data folder, with the label and the path of an image folder in each line.
const NOTES: &str = "image-folders";
const LABEL: &str = ".blixard-folder";

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn an_image_folder_needs_its_label_and_must_not_change_below_the_node() {
        let (a, b) = (Some("a"), Some("b"));
        for (case, [noted, label, accepted, found], verdict) in [
            ("first start", [None, None, None, a], New),
            ("the note was deleted", [None, b, a, b], New),
            ("unchanged", [a, a, a, a], Known),
            ("copied while stopped", [a, a, None, b], Known),
            ("copied while running", [a, a, a, b], Wrong),
            ("empty mount point", [a, None, None, b], Wrong),
            ("disk of another node", [a, b, None, b], Wrong),
            ("gone", [None, None, a, None], Wrong),
        ] {
            assert_eq!(judge(noted, label, accepted, found), verdict, "{case}");
        }
    }

    #[test]
    fn unreadable_notes_accept_no_folder() {
        let [data, images] = ["notes", "noted"].map(blixard_harness::folder::Folder::new);
        let folders = Folders::new(data.path(), vec![images.path().to_owned()]);
        fs::write(data.path().join(NOTES), b"\xff").unwrap();
        assert!(folders.check().unwrap_err().contains("cannot be read"));
        assert_eq!(label(images.path()), None);
    }

    #[test]
    fn a_note_belongs_to_its_whole_path() {
        let notes = "1 \"old images\"\n2 \"images\"\n";
        assert_eq!(
            ["images", "old images", "old"].map(|it| noted(notes, it.as_ref())),
            [Some("2"), Some("1"), None]
        );
    }
}
