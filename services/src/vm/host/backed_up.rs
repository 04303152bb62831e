//! [`BackedUpVm`]: a machine in a backup, and the files that it needs.

use std::path::{Path, PathBuf};

use blixard_rpc::Result;

use super::lost_records::RUN;
use crate::vm::{
    api::{Hardware, Vm},
    backend::is_own_file,
    records::{Record, Store},
};

/// A machine in a copy that [`VmHost::back_up`](super::VmHost::back_up) has made.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackedUpVm {
    /// The machine. The files and base images that its specification names are not in the copy.
    pub vm: Vm,
    /// Folder with the overlays of the machine, relative to the folder of the copy.
    pub folder: PathBuf,
    /// Number of overlays without which the machine does not start.
    pub overlays: usize,
    /// Hardware of the machine.
    pub hardware: Hardware,
}

impl BackedUpVm {
    /// Reads the machines from the content of the file `machines.redb` of a copy.
    ///
    /// # Errors
    /// Returns an error if the content is damaged.
    pub fn read_all(records: &[u8]) -> Result<Vec<Self>> {
        Store::parse(records)?
            .records
            .values()
            .map(Self::of)
            .collect()
    }

    /// Keeps a machine in a restored data folder from using the files with these names as its disks,
    /// until [`VmHost::adopt`](super::VmHost::adopt) accepts them.
    ///
    /// # Errors
    /// Fails if the folder of the machine cannot be written.
    pub fn distrust(&self, data: &Path, names: &[&str]) -> std::io::Result<()> {
        let folder = data.join(&self.folder);
        crate::private_files::create_folder(&folder)?;
        std::fs::write(folder.join(crate::vm::keeper::UNPROVEN), names.join("\n"))?;
        [folder.join(crate::vm::keeper::UNPROVEN), folder]
            .iter()
            .try_for_each(|it| std::fs::File::open(it)?.sync_all())
    }

    fn of(record: &Record) -> Result<Self> {
        let files = record.spec.disks.iter().filter(|disk| is_own_file(disk));
        Ok(Self {
            vm: record.view(),
            hardware: record.hardware(),
            folder: Path::new(RUN).join(record.id()?.uuid.simple().to_string()),
            overlays: (record.disks as usize).saturating_sub(files.count()),
        })
    }
}
