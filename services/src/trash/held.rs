//! [`OpenFiles`]: keeps the files of running guests, so that deleting their paths loses nothing.
//!
//! Each file gets a second name in the trash, which survives the end of the daemon and a power
//! failure. Not every file can have one: it may be deleted already, belong to another user, or lie
//! on a full disk. So each file also stays open, and is copied if it has no name in the end.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use crate::private_files::sync_name;
use blixard_rpc::{Result, status::OneLine};

use super::{
    area::{HELD, Trash, entries, stored_in},
    draft::not_kept,
    item::{CONTENT, LABEL, Label, Stored, is_same_file},
};

/// The files of guests, by the UUIDs of their machines. Clones share the same state. All methods block.
#[derive(Clone, Debug)]
pub(crate) struct OpenFiles {
    trash: Trash,
    open: Arc<Mutex<BTreeMap<String, Vec<Arc<OpenFile>>>>>,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    origin: PathBuf,
    label: Label,
}

impl OpenFiles {
    pub(crate) fn new(trash: Trash) -> Self {
        Self {
            trash,
            open: Arc::default(),
        }
    }

    /// Keeps an open file of a guest, which belongs at `origin`. Without `may_link`, the file only stays open.
    pub(crate) fn hold(
        &self,
        owner: &str,
        machine: &str,
        (origin, file): (PathBuf, File),
        may_link: bool,
    ) {
        let label = Label::of_file(
            &origin,
            format!("it was deleted or replaced while the machine {machine} ran"),
        );
        let mut open = OpenFile {
            file,
            origin,
            label,
        };
        if self
            .open_of(owner)
            .iter()
            .any(|it| is_same_file(&it.path(), &open.path()))
        {
            return;
        }
        // The previous daemon knows the name that the file had before somebody renamed it.
        if let Some(known) = self.named(owner).into_iter().find(|it| open.is(it)) {
            open.origin = known.label.origin().map_or(open.origin, Path::to_owned);
        } else if may_link && let Ok(draft) = self.trash.draft(&open.label) {
            let linked = draft.link(CONTENT, &open.path(), &open.origin);
            if let Err(error) = linked.and_then(|()| draft.commit_in(&self.folder(owner), false)) {
                tracing::debug!(file = ?open.origin, error = %OneLine(&error), "a file of a guest has no second name, and only stays open");
            }
        }
        self.lock()
            .entry(owner.to_owned())
            .or_default()
            .push(Arc::new(open));
    }

    /// Returns the paths of the guest's files that are gone, or that lead to other files.
    pub(crate) fn displaced(&self, owner: &str) -> Vec<PathBuf> {
        let open = self.open_of(owner).into_iter();
        open.filter(|it| !it.is_in_place())
            .map(|it| it.origin.clone())
            .collect()
    }

    /// Lets go of the files of a machine, except for those that are `used` still. Files that are no
    /// longer at their paths become items. After an error, the next call continues.
    pub(crate) fn release(&self, owner: &str, used: &[File]) -> Result<()> {
        let is_used = |path: &Path| used.iter().any(|it| is_same_file(&path_of(it), path));
        let named = self.named(owner);
        for open in self.open_of(owner).iter().filter(|it| !is_used(&it.path())) {
            if !open.is_in_place() && !named.iter().any(|it| open.is(it)) {
                let draft = self.trash.draft(&open.label)?;
                draft.add(CONTENT, &open.path(), &open.origin)?;
                draft.commit()?;
            }
            self.lock()
                .entry(owner.to_owned())
                .or_default()
                .retain(|it| !Arc::ptr_eq(it, open));
        }
        self.lock().retain(|_, it| !it.is_empty());
        for item in named.iter().filter(|it| !is_used(&it.folder.join(CONTENT))) {
            if item.is_in_place() {
                self.trash.discard(item)?;
                continue;
            }
            let place = self.trash.folder.join(item.id());
            File::open(item.folder.join(LABEL))
                .and_then(|it| it.set_modified(SystemTime::now()))
                .and_then(|()| fs::rename(&item.folder, &place))
                .and_then(|()| sync_name(&place))
                .map_err(not_kept)?;
        }
        // This fails unless the folder is empty.
        let _ = fs::remove_dir(self.folder(owner));
        Ok(())
    }

    /// Returns the machines that have files here.
    pub(crate) fn owners(&self) -> Result<Vec<String>> {
        let named = entries(&self.trash.folder.join(HELD))?.into_iter();
        let named = named.filter_map(|it| Some(it.file_name()?.to_str()?.to_owned()));
        Ok(named.chain(self.lock().keys().cloned()).collect())
    }

    fn named(&self, owner: &str) -> Vec<Stored> {
        // Items that cannot be read stay as they are.
        stored_in(&self.folder(owner), true).unwrap_or_default()
    }

    fn open_of(&self, owner: &str) -> Vec<Arc<OpenFile>> {
        self.lock().get(owner).cloned().unwrap_or_default()
    }

    fn folder(&self, owner: &str) -> PathBuf {
        self.trash.folder.join(HELD).join(owner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Arc<OpenFile>>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenFile {
    fn path(&self) -> PathBuf {
        path_of(&self.file)
    }

    fn is_in_place(&self) -> bool {
        is_same_file(&self.origin, &self.path())
    }

    fn is(&self, item: &Stored) -> bool {
        is_same_file(&item.folder.join(CONTENT), &self.path())
    }
}

/// Returns a path that leads to an open file, even if the file was deleted.
fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
