//! The description of a machine beside its disks, with which a node can adopt the machine after it has lost the record.

use std::{fs, io::Write as _, path::Path};

use blixard_rpc::{Result, internal::small_file};

use crate::{
    database, private_files,
    vm::{api::TransferRecord, migration::offer::read_record, records::Record},
};

/// Writes the settings of a machine to its folder, unless they are there. This function blocks.
pub(crate) fn write(folder: &Path, record: &Record) -> Result<()> {
    let Some(mut described) = record.backed_up(record.created_at) else {
        return Ok(());
    };
    described.version = 0;
    let (content, path) = (database::encode(&described)?, folder.join(FILE));
    if small_file::read(&path).is_ok_and(|it| it == content) {
        return Ok(());
    }
    private_files::create_folder(folder)?;
    let new = path.with_extension("new");
    let mut file = private_files::create_file(&new)?;
    file.write_all(&content)?;
    file.sync_all()?;
    Ok(fs::rename(new, path)?)
}

/// Returns the record of a stopped machine with the described settings, unless the folder describes another machine.
pub(crate) fn read(folder: &Path, uuid: &str) -> Option<Record> {
    read_record(&TransferRecord {
        record: small_file::read(folder.join(FILE)).ok()?.into(),
    })
    .ok()
    .filter(|it| it.uuid == uuid)
}

pub(super) const FILE: &str = "machine";
