//! [`TrashItem`]: an item as users see it. [`Label`] and [`Stored`]: an item on disk.

use std::{
    ffi::OsStr,
    fs, io,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use blixard_rpc::{Result, message};
use bytes::Bytes;

use crate::{database, disk::BESIDE};

/// Something that a node has set aside.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrashItem {
    /// Random id of the item.
    pub id: String,
    /// Kind of the item.
    pub kind: ItemKind,
    /// Name of the machine or the image, or the path of the file.
    pub name: String,
    /// Reason why the item was set aside.
    pub reason: String,
    /// Disk space of its files.
    pub size_bytes: u64,
    /// Time from which the node deletes the item. Not set while a guest uses the item.
    pub expires_at: Option<SystemTime>,
}

/// Kind of an item in the trash.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ItemKind {
    /// A file, which returns to its path.
    #[default]
    File = 0,
    /// The settings and the disks of a machine, which return as a new machine.
    Machine = 1,
    /// An image.
    Image = 2,
    /// A kind that this version does not know.
    #[unknown]
    Other(i32),
}

/// Content of the file `item`. The order of the fields is a stored format.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Label {
    pub(crate) kind: ItemKind,
    pub(crate) name: String,
    pub(crate) reason: String,
    /// Whether a user has asked for the removal, or another node has the data.
    pub(crate) is_given_up: bool,
    /// The record of a machine or an image, or the absolute path of a file.
    pub(crate) details: Bytes,
}

impl Label {
    pub(crate) fn of_file(path: &Path, reason: String) -> Self {
        Self {
            name: path.display().to_string(),
            reason,
            details: Bytes::copy_from_slice(path.as_os_str().as_bytes()),
            ..Self::default()
        }
    }

    /// Returns the path to which a file returns.
    pub(crate) fn origin(&self) -> Option<&Path> {
        (self.kind == ItemKind::File).then(|| Path::new(OsStr::from_bytes(&self.details)))
    }
}

/// The folder of an item.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) folder: PathBuf,
    pub(crate) label: Label,
    /// Time at which the item was set aside. `None` while a guest uses it.
    pub(super) since: Option<SystemTime>,
}

impl Stored {
    pub(super) fn read(folder: PathBuf, is_held: bool) -> Result<Self> {
        let file = folder.join(LABEL);
        // An item without a readable label is still listed, and never expires before its time.
        let label = fs::read(&file)
            .ok()
            .and_then(|it| database::decode(&it, "an item").ok());
        let label = label.unwrap_or_else(|| Label {
            kind: ItemKind::Other(-1),
            name: folder.display().to_string(),
            reason: "its label cannot be read".to_owned(),
            ..Label::default()
        });
        let modified = file.metadata().or_else(|_| folder.metadata())?.modified()?;
        Ok(Self {
            folder,
            label,
            since: (!is_held).then_some(modified),
        })
    }

    pub(crate) fn id(&self) -> String {
        self.folder
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    }

    /// Returns whether the item is only a second name of the file at its original path.
    pub(super) fn is_in_place(&self) -> bool {
        self.label
            .origin()
            .is_some_and(|it| is_same_file(it, &self.folder.join(CONTENT)))
    }

    /// Returns a file of the item that is on another file system, and is not there any more.
    pub(super) fn missing(&self) -> Option<PathBuf> {
        let files = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        files
            .filter_map(|it| fs::read_link(it.path()).ok())
            .find(|it| !it.exists())
    }

    pub(super) fn view(&self, kept_for: Duration) -> TrashItem {
        let files = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        TrashItem {
            id: self.id(),
            kind: self.label.kind,
            name: self.label.name.clone(),
            reason: match self.missing() {
                Some(file) => format!(
                    "{}; its file {} is missing",
                    self.label.reason,
                    file.display()
                ),
                None => self.label.reason.clone(),
            },
            size_bytes: files
                .filter_map(|it| it.path().metadata().ok())
                .map(|it| it.blocks() * 512)
                .sum(),
            expires_at: self.since.and_then(|it| it.checked_add(kept_for)),
        }
    }
}

pub(super) fn is_same_file(one: &Path, other: &Path) -> bool {
    let [one, other] = [one, other].map(|it| it.metadata().ok().map(|it| (it.dev(), it.ino())));
    one.is_some() && one == other
}

/// Deletes the folder of an item, and the files to which it links.
pub(super) fn delete(folder: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        if let Ok(target) = fs::read_link(entry?.path())
            && target
                .file_name()
                .is_some_and(|it| it.as_bytes().starts_with(BESIDE.as_bytes()))
            && let Err(error) = fs::remove_file(target)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    fs::remove_dir_all(folder)
}

pub(super) const LABEL: &str = "item";
/// Name of the only file of an image or a file.
pub(crate) const CONTENT: &str = "content";
