//! Work of a host in the background: compares the records with the files, and empties the trash.

use std::time::Duration;

use blixard_rpc::{Result, Status};

use crate::vm::{
    backend::Hypervisor,
    keeper::HostState,
    records::{Record, blocking},
};

/// Runs for as long as the host, so that no program has to remember this work.
pub(super) async fn keep_up<H: Hypervisor>(shared: HostState<H>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let trash = shared.trash.clone();
        // `VmHost::survey` reports the problems.
        let _ = (
            compare(&shared).await,
            blocking(move || trash.sweep()).await,
        );
    }
}

/// Describes the problems of the recorded machines. Also notes the changes that other programs have
/// made to the disks of stopped machines, so that an earlier copy is not taken for such a disk.
pub(super) async fn compare<H: Hypervisor>(shared: &HostState<H>) -> Result<Vec<String>> {
    let this = shared.clone();
    let found = blocking(move || {
        this.check_folders()?;
        let unsaved = release_ended(&this)?;
        // The files of a moving machine come and go.
        let resting = this
            .records
            .all()
            .into_iter()
            .filter(|it| it.life.migration.is_none());
        Ok::<_, Status>((
            unsaved,
            Vec::from_iter(resting.map(|it| (this.inspect(&it), missing_files(&this, &it), it))),
        ))
    });
    let (mut problems, found) = found.await??;
    for (found, missing, record) in found {
        if shared
            .records
            .get(&record.name)
            .is_ok_and(|it| it == record)
        {
            let faults = found.faults.iter().map(ToString::to_string).chain(missing);
            problems.extend(faults.map(|it| format!("{}: {it}", record.name)));
        }
        // The marks of a copy tell its keeper that the machine must not start.
        let is_copy = shared
            .copied
            .lock()
            .expect("no holder panics")
            .contains(&record.uuid);
        if let Some(marks) = found.marks.filter(|_| !is_copy) {
            // A full disk must not hide the findings. The previous marks stay valid, and the next survey tries again.
            let _ = shared.records.mark(&record, marks).await;
        }
    }
    Ok(problems)
}

/// Names the kernel, the initrd and the read-only disks of a machine that are gone.
pub(super) fn missing_files<H: Hypervisor>(shared: &HostState<H>, record: &Record) -> Vec<String> {
    let missing = record
        .spec
        .read_files()
        .filter(|it| shared.hypervisor.find(it).is_err());
    missing
        .map(|it| {
            format!(
                "its file {it:?} is missing in the image folder: put it back, or edit the machine"
            )
        })
        .collect()
}

/// Lets go of the files of processes that have ended without their keeper, for example with the host.
fn release_ended<H: Hypervisor>(shared: &HostState<H>) -> Result<Vec<String>> {
    let mut owners = shared.open_files.owners()?;
    if !owners.is_empty() {
        // The owners were listed first, so a machine that starts meanwhile is not among them, or is active.
        let active = shared
            .records
            .all()
            .into_iter()
            .filter(|it| it.life.is_active())
            .map(|it| it.uuid.clone());
        let running = shared
            .hypervisor
            .traces()?
            .into_iter()
            .filter(|it| it.1.is_some())
            .map(|it| it.0.uuid.to_string());
        let used = std::collections::HashSet::<String>::from_iter(active.chain(running));
        owners.retain(|it| !used.contains(it));
    }
    let unsaved = owners
        .iter()
        .filter_map(|it| shared.open_files.release(it, &[]).err());
    Ok(unsaved
        .map(|it| {
            format!(
                "a deleted file of a machine exists only as long as this node runs: {}",
                it.message()
            )
        })
        .collect())
}

const INTERVAL: Duration = Duration::from_secs(10);
