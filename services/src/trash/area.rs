//! [`Trash`]: lists, returns and deletes items.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use blixard_rpc::{Result, Status, status::OneLine};

use super::{
    draft::{Draft, ENDING, place_new},
    item::{CONTENT, Label, Stored, TrashItem, delete},
};
use crate::{disk, loss::Asset};

/// Default time for which an item is kept: seven days.
pub const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The area in which a node keeps whatever it removes or replaces. All methods block.
///
/// `VmHost::bring_back` and `ImageHost::bring_back` return machines and images. Both hosts delete
/// the items that have expired.
#[derive(Clone, Debug)]
pub struct Trash {
    pub(super) folder: PathBuf,
    kept_for: Duration,
    opened: Instant,
}

impl Trash {
    /// Uses the folder `trash` below a data folder, and keeps items for [`KEPT_FOR`].
    pub fn new(data: impl AsRef<Path>) -> Self {
        Self {
            folder: data.as_ref().join("trash"),
            kept_for: KEPT_FOR,
            opened: Instant::now(),
        }
    }

    /// Sets the time for which items are kept.
    #[must_use]
    pub const fn kept_for(mut self, time: Duration) -> Self {
        self.kept_for = time;
        self
    }

    /// Returns all items, beginning with the oldest.
    ///
    /// # Errors
    ///
    /// Fails if the folder cannot be read.
    pub fn list(&self) -> Result<Vec<TrashItem>> {
        Ok(self
            .items()?
            .iter()
            .map(|it| it.view(self.kept_for))
            .collect())
    }

    /// Returns the items whose loss no user has accepted.
    ///
    /// # Errors
    ///
    /// Fails if the folder cannot be read.
    pub fn assets(&self) -> Result<Vec<Asset>> {
        let needed = self.items()?.into_iter().filter(|it| !it.label.is_given_up);
        Ok(needed.map(|it| Asset::SetAside { id: it.id() }).collect())
    }

    /// Deletes an item for ever.
    ///
    /// # Errors
    ///
    /// Returns `NOT_FOUND` without such an item, and `FAILED_PRECONDITION` while a guest uses it.
    pub fn purge(&self, id: &str) -> Result<()> {
        let item = self.find(id)?;
        if item.since.is_none() {
            return Err(Status::failed_precondition(format!(
                "a guest uses the item {id}: stop its machine first"
            )));
        }
        self.discard(&item)
    }

    /// Returns a file to its path. Another file at that path is set aside.
    ///
    /// # Errors
    ///
    /// Returns `NOT_FOUND` without such an item, and `FAILED_PRECONDITION` if it is no file, or if a
    /// guest writes to the other file.
    pub fn bring_back_file(&self, id: &str) -> Result<()> {
        let item = self.find_whole(id)?;
        let origin = item
            .label
            .origin()
            .ok_or_else(|| Status::failed_precondition(format!("the item {id} is no file")))?;
        if origin.exists() {
            if disk::is_written(origin)? {
                return Err(Status::failed_precondition(format!(
                    "a guest writes to the file that is at {} now: stop its machine first",
                    origin.display()
                )));
            }
            self.keep_file(
                origin,
                Label::of_file(origin, format!("the item {id} has replaced it")),
            )?;
            fs::remove_file(origin)?;
        }
        place_new(&item.folder.join(CONTENT), origin)?;
        item.since.map_or(Ok(()), |_| self.discard(&item))
    }

    /// Makes a file an item. The caller may delete the file afterwards.
    pub(crate) fn keep_file(&self, file: &Path, label: Label) -> Result<()> {
        let draft = self.draft(&label)?;
        draft.add(CONTENT, file, file)?;
        draft.commit().map(drop)
    }

    pub(crate) fn draft(&self, label: &Label) -> Result<Draft> {
        Draft::create(&self.folder, label)
    }

    /// Finds an item that has all its files.
    pub(crate) fn find_whole(&self, id: &str) -> Result<Stored> {
        let item = self.find(id)?;
        match item.missing() {
            Some(file) => Err(Status::data_loss(format!(
                "the file {} of the item {id} is missing: put it back, or mount its disk; nothing was changed",
                file.display()
            ))),
            None => Ok(item),
        }
    }

    fn find(&self, id: &str) -> Result<Stored> {
        let found = self.items()?.into_iter().find(|it| it.id() == id);
        found.ok_or_else(|| {
            Status::not_found(format!(
                "there is no item {id:?} in the trash: see `blixard trash ls`"
            ))
        })
    }

    pub(crate) fn items(&self) -> Result<Vec<Stored>> {
        let mut all = stored_in(&self.folder, false)?;
        for owner in entries(&self.folder.join(HELD))? {
            all.extend(stored_in(&owner, true)?);
        }
        all.retain(|it| !it.is_in_place());
        all.sort_by_key(|it| (it.since.is_none(), it.since));
        Ok(all)
    }

    /// Deletes an item. It disappears first, so that a crash leaves no item with half of its files.
    pub(crate) fn discard(&self, item: &Stored) -> Result<()> {
        let hidden = self.folder.join(format!("{}.new", item.id()));
        // Without room for the new name, the deletion must still work.
        let folder = fs::rename(&item.folder, &hidden).map_or(&item.folder, |()| &hidden);
        delete(folder).map_err(|error| {
            Status::unavailable(format!("{} cannot be deleted: {error}", folder.display()))
        })
    }

    /// Deletes the items that have expired, and the remains of interrupted work.
    pub(crate) fn sweep(&self) {
        for path in entries(&self.folder).unwrap_or_default() {
            let name = path.to_string_lossy();
            if name.ends_with(".new") && !name.ends_with(&*ENDING) {
                // The next sweep tries again.
                let _ = delete(&path);
            }
        }
        // A host that has just booted may not know the time yet.
        if self.opened.elapsed() < self.kept_for.min(CLOCK_PATIENCE) {
            return;
        }
        for item in stored_in(&self.folder, false).unwrap_or_default() {
            let end = item.since.and_then(|it| it.checked_add(self.kept_for));
            if end.is_some_and(|it| it <= SystemTime::now()) {
                match self.discard(&item) {
                    Ok(()) => {
                        tracing::info!(kind = "trash", id = item.id(), name = %OneLine(&item.label.name), "an item has expired, and was deleted")
                    }
                    Err(status) => tracing::debug!(%status, "an expired item remains"),
                }
            }
        }
    }
}

pub(super) fn stored_in(folder: &Path, is_held: bool) -> Result<Vec<Stored>> {
    let items = entries(folder)?
        .into_iter()
        .filter(|it| it.extension().is_none() && !it.ends_with(HELD));
    // An item may be deleted meanwhile.
    Ok(items
        .filter_map(|it| Stored::read(it, is_held).ok())
        .collect())
}

pub(super) fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    match fs::read_dir(folder).and_then(|all| all.map(|it| Ok(it?.path())).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        all => all.map_err(|error| {
            Status::unavailable(format!("{} cannot be read: {error}", folder.display()))
        }),
    }
}

pub(super) const HELD: &str = "held";
/// Time after the start of a host in which no item expires.
const CLOCK_PATIENCE: Duration = Duration::from_secs(10 * 60);

#[cfg(test)]
mod tests {
    use blixard_harness::folder::Folder;

    use super::*;

    #[test]
    fn an_item_stays_for_its_time_and_returns_without_replacing_a_file() {
        let folder = Folder::new("trash");
        let (trash, file) = (Trash::new(folder.path()), folder.path().join("disk"));
        fs::write(&file, "first").unwrap();
        trash
            .keep_file(&file, Label::of_file(&file, "test".into()))
            .unwrap();
        fs::remove_file(&file).unwrap();
        fs::write(&file, "second").unwrap();
        for expected in ["first", "second"] {
            trash.sweep();
            let [item] = &trash.list().unwrap()[..] else {
                panic!("{:?}", trash.list())
            };
            assert!(
                item.expires_at.unwrap() > SystemTime::now() + KEPT_FOR - Duration::from_secs(600)
            );
            trash.bring_back_file(&item.id).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), expected);
        }
        trash.clone().kept_for(Duration::ZERO).sweep();
        assert_eq!(entries(&trash.folder).unwrap(), Vec::<PathBuf>::new());
        assert!(file.exists());
    }
}
