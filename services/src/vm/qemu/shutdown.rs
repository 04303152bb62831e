//! Shuts all guests down without their daemon, before the host powers off.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::hypervisor::Qemu;
use crate::trash::{OpenFiles, Trash};
use crate::vm::{
    api::{VmProcess, VmSpec},
    backend::{Adoption, Guest as _, GuestEvent, GuestState, Hypervisor as _, MachineId},
    machine::PRESS_INTERVAL,
};

impl Qemu {
    /// Presses the power button of each guest that a previous daemon has left running, and waits up to
    /// `grace` for all of them. Describes each failure, such as a guest that has not powered off, and runs on.
    ///
    /// No `VmHost` may supervise the guests meanwhile. The records stay as they are, so the machines
    /// start again after the reboot.
    /// A deleted file that only a guest has open goes to `trash`.
    pub async fn shut_down_guests(&self, grace: Duration, trash: &Trash) -> Vec<String> {
        let files = &OpenFiles::new(trash.clone());
        let all = self.survivors.running().map(|(id, process)| async move {
            let owner = id.uuid.to_string();
            for file in self.open_files(id, &VmSpec::default(), process) {
                files.hold(&owner, &id.name, file, false);
            }
            let has_ended = timeout(grace, self.shut_down(id, process))
                .await
                .unwrap_or_default();
            let done = match has_ended {
                true => files.release(&owner, &[]).map_err(|it| {
                    format!("a deleted file of {} is lost: {}", id.name, it.message())
                }),
                false => Err(format!(
                    "the guest of {} has not powered off within {grace:?}, and still runs",
                    id.name
                )),
            };
            done.err()
        });
        join_all(all).await.into_iter().flatten().collect()
    }

    async fn shut_down(&self, id: &MachineId, process: &VmProcess) -> bool {
        let (mut guest, state) = match self.adopt(id, &VmSpec::default(), Some(process)).await {
            Adoption::Found(guest, state) => (guest, state),
            Adoption::Gone(_) => return true,
            Adoption::Unclear(_) => return false,
        };
        // A guest that has never run, or that is on its way between two nodes, must not run here.
        let is_moving = guest
            .command("query-migrate")
            .await
            .is_ok_and(|it| it["status"] == "completed")
            && state != GuestState::Running;
        let mut has_ended =
            is_moving || matches!(state, GuestState::Ended(_) | GuestState::Prelaunch);
        while !has_ended {
            // The next round repeats a command that was not answered.
            let _ = (guest.resume().await, guest.power_button().await);
            let end = async {
                while !matches!(
                    guest.event().await,
                    GuestEvent::Ended(_) | GuestEvent::Gone(_)
                ) {}
            };
            has_ended = timeout(PRESS_INTERVAL, end).await.is_ok();
        }
        // QEMU writes its caches when it quits. It may be gone already.
        if guest.quit().await.is_ok() {
            while !matches!(guest.event().await, GuestEvent::Gone(_)) {}
        }
        true
    }
}
