//! Checks of the machine that another node offers.

use blixard_rpc::{Result, Status};
use uuid::Uuid;

use crate::{
    database,
    vm::{
        api::{MigrationMode, TransferFile, TransferOffer, TransferRecord, validate},
        backend::is_own_file,
        records::Record,
    },
};

/// Reads and checks an offer.
pub(crate) fn read_offer(offer: &TransferOffer) -> Result<Record> {
    let record = read_record(&offer.machine)?;
    if !is_uuid(&offer.migration)
        || !matches!(offer.mode, MigrationMode::Live | MigrationMode::Cold)
        || !brings_its_disks(&record, offer)
    {
        return Err(invalid_offer());
    }
    // After the move, the sender removes the machine, so an overlay that the offer lacks would be lost.
    if offer.disks.len() < record.disks as usize {
        return Err(Status::data_loss(
            "the sending node has not found all disks of the machine: mount its disk",
        ));
    }
    Ok(record)
}

/// Reads and checks a record from another node. Its content must pass the same checks as requests of clients.
pub(crate) fn read_record(sent: &TransferRecord) -> Result<Record> {
    let record: Record = database::decode(&sent.record, "what is offered")?;
    validate::name("machine", &record.name)?;
    validate::spec(&record.spec)?;
    validate::hardware(&record.hardware())?;
    for status in &record.health_checks {
        validate::health_check(&status.check)?;
    }
    if let Some(policy) = &record.recovery {
        validate::recovery(policy)?;
    }
    if !is_uuid(&record.uuid)
        || record.health_checks.len() > validate::MAX_HEALTH_CHECKS
        || record.version > MAX_VERSION
    {
        return Err(invalid_offer());
    }
    Ok(record)
}

fn invalid_offer() -> Status {
    Status::invalid_argument("the offered machine is invalid")
}

/// Returns whether `id` is a UUID in the form in which nodes write it. UUIDs are compared as text, so the same UUID in another form would
/// not be recognised.
fn is_uuid(id: &str) -> bool {
    id.parse::<Uuid>().is_ok_and(|uuid| uuid.to_string() == id)
}

/// Returns whether the offer contains all files that the machine writes to. Overlays of base images may be missing, because they are
/// created when the machine is first started.
fn brings_its_disks(record: &Record, offer: &TransferOffer) -> bool {
    let disks = (0..).zip(&record.spec.disks);
    let mut own = disks.filter(|(_, disk)| is_own_file(disk));
    own.all(|(index, _)| offer.disks.iter().any(|it| it.index == index))
}

/// Checks that the files of the machine are identical on both nodes.
pub(crate) fn check_same_files(
    name: &str,
    offered: &[TransferFile],
    local: &[TransferFile],
) -> Result<()> {
    match local.iter().find(|file| !offered.contains(file)) {
        Some(file) => Err(Status::failed_precondition(format!(
            "{name} uses the file {:?}, which is different on the receiving node: copy it there first",
            file.name
        ))),
        None if offered.len() == local.len() => Ok(()),
        None => Err(Status::invalid_argument(
            "the offer lists files that the machine does not use",
        )),
    }
}

/// Maximum version of a record from another node. It is far above the number of changes that a node can make, and leaves room for later
/// versions.
const MAX_VERSION: u64 = 1 << 62;
