//! [`Files`]: the files of a node's machines that a restore puts into the image folder.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use blixard_services::vm::{BackedUpVm, OwnDisk};

use crate::{
    archive::{self, Omissions, fingerprints},
    durable,
};

/// The plan of a restore for the image folder. It never replaces a file.
#[derive(Default)]
pub(super) struct Files {
    /// Extracted files, by the paths that they get.
    new: BTreeMap<PathBuf, PathBuf>,
    /// Machines with the names of their disks that are missing, or in whose place is another file.
    unproven: Vec<(BackedUpVm, Vec<String>)>,
    /// Everything that the machines will lack.
    pub(super) missing: Vec<String>,
}

impl Files {
    /// Compares the files in `draft`, the extracted folder of a node, with those in `images`.
    pub(super) fn plan(
        omissions: &Omissions,
        node: u64,
        draft: &Path,
        images: &Path,
    ) -> io::Result<Self> {
        let mut files = Self::default();
        for machine in omissions.machines()?.remove(&node).unwrap_or_default() {
            let (spec, mut missing, mut unproven) = (&machine.vm.spec, Vec::new(), Vec::new());
            for name in spec.read_files() {
                let saved = draft.join(archive::file_path(name));
                match files.add(&saved, &place(images, name)?)? {
                    Some(false) if saved.exists() => {
                        missing.push(format!("its file {name}, in whose place is another file"))
                    }
                    None => missing.push(format!("its file {name}")),
                    Some(_) => {}
                }
            }
            for (index, disk) in spec.disks.iter().enumerate() {
                if !disk.base.is_empty() {
                    missing.extend(
                        (!omissions.has(node, archive::image_path(&disk.base)))
                            .then(|| format!("its base image {}", disk.base)),
                    );
                } else if !disk.read_only {
                    let (name, saved) = (
                        &disk.image,
                        draft
                            .join(&machine.folder)
                            .join(OwnDisk::copy_name(index, disk)),
                    );
                    missing.push(match files.add(&saved, &place(images, name)?)? {
                        Some(is_same) if is_same || fingerprints::recognise(draft, images, name) => continue,
                        Some(_) => format!("its disk {name}, in whose place is another file or a later state: move that file away"),
                        None => format!("its disk {name}"),
                    });
                    unproven.push(name.clone());
                }
            }
            missing
                .extend((!omissions.has_overlays(node, &machine)).then(|| "an overlay".to_owned()));
            files.missing.extend(
                missing
                    .iter()
                    .map(|it| format!("the machine {}: {it}", machine.vm.name)),
            );
            files.unproven.push((machine, unproven));
        }
        Ok(files)
    }

    /// Plans to put an extracted file at a free path. Returns whether the path will have its content,
    /// or `None` if there will be no file.
    fn add(&mut self, saved: &Path, path: &Path) -> io::Result<Option<bool>> {
        let hash = |it: &Path| {
            Ok::<_, io::Error>(
                blake3::Hasher::new()
                    .update_reader(File::open(it)?)?
                    .finalize(),
            )
        };
        Ok(match (saved.exists(), path.symlink_metadata().is_ok()) {
            (true, true) => Some(path.is_file() && hash(saved)? == hash(path)?),
            (true, false) => {
                self.new.insert(path.to_owned(), saved.to_owned());
                Some(true)
            }
            (false, exists) => exists.then_some(false),
        })
    }

    /// Puts the files into place. They get the owner of `model`.
    pub(super) fn put(&self, draft: &Path, model: Option<&Path>) -> io::Result<()> {
        for (path, saved) in &self.new {
            let (folder, new) = (path.with_file_name(""), durable::beside(path, ".restoring"));
            let created = folder
                .ancestors()
                .take_while(|it| !it.as_os_str().is_empty() && !it.exists())
                .last()
                .map(Path::to_owned);
            durable::create_folder(&folder)?;
            // The image folder may be on another file system.
            fs::rename(saved, &new)
                .or_else(|_| durable::write_sparse(&new, &mut File::open(saved)?))?;
            model.map_or(Ok(()), |it| {
                durable::own_like(created.as_ref().unwrap_or(&new), it)
            })?;
            durable::rename(&new, path)?;
        }
        for (machine, names) in &self.unproven {
            // The remaining copies are those of files that the image folder has.
            for (index, disk) in machine
                .vm
                .spec
                .disks
                .iter()
                .enumerate()
                .filter(|it| it.1.base.is_empty())
            {
                let _ = fs::remove_file(
                    draft
                        .join(&machine.folder)
                        .join(OwnDisk::copy_name(index, disk)),
                );
            }
            if !names.is_empty() {
                machine.distrust(draft, &Vec::from_iter(names.iter().map(String::as_str)))?;
            }
        }
        Ok(())
    }
}

/// Returns the path of a file in the image folder. The name comes from the archive.
fn place(images: &Path, name: &str) -> io::Result<PathBuf> {
    archive::check_path(Path::new(name)).map(|()| images.join(name))
}
