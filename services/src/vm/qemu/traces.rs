//! [`Survivors`]: the guests that a previous daemon has started, found without its records and without its folders.

use std::{fs, os::unix::ffi::OsStrExt as _, path::Path};

use uuid::Uuid;

use super::{args, system::process};
use crate::vm::{api::VmProcess, backend::MachineId};

/// Variable in the environment of a guest's process that names the folder of its node. The paths of its open files change when that
/// folder is renamed or detached.
pub(super) const OWNER: &str = "BLIXARD_RUN";

#[derive(Debug)]
pub(super) struct Survivors(Vec<(MachineId, VmProcess)>);

impl Survivors {
    /// Searches all processes. The daemon starts all later guests itself, so one search is enough.
    pub(super) fn find(run: &Path) -> Self {
        let variable = [OWNER.as_bytes(), b"=", run.as_os_str().as_bytes()].concat();
        let guest = |pid| {
            let uuid = process::argument(pid, args::UUID)?.parse().ok()?;
            let name = process::argument(pid, "-name")?
                .strip_prefix("guest=")?
                .to_owned();
            // The guests of nodes up to 0.1.1 have only their lock as standard input.
            let is_ours = fs::read(format!("/proc/{pid}/environ"))
                .ok()?
                .split(|it| *it == 0)
                .any(|it| it == variable)
                || fs::read_link(format!("/proc/{pid}/fd/0"))
                    .ok()?
                    .starts_with(run);
            is_ours.then_some((MachineId { name, uuid }, process::identity(pid).ok()?))
        };
        Self(process::all().filter_map(guest).collect())
    }

    /// Returns the guests that still run.
    pub(super) fn running(&self) -> impl Iterator<Item = &(MachineId, VmProcess)> {
        self.0.iter().filter(|it| is_running(&it.1))
    }

    pub(super) fn of(&self, uuid: Uuid) -> Option<&VmProcess> {
        self.0
            .iter()
            .find(|it| it.0.uuid == uuid && is_running(&it.1))
            .map(|it| &it.1)
    }
}

/// A process that has ended keeps its number until it is reaped, but has no memory.
fn is_running(process: &VmProcess) -> bool {
    process::usage(process).is_some_and(|(_, memory_bytes)| memory_bytes > 0)
}
