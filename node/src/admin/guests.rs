//! `node stop-guests`: shuts the guests of a stopped node down, before its host powers off.

use std::{path::Path, time::Duration};

use blixard_services::{
    data_folder::DataFolder,
    trash::Trash,
    vm::{Qemu, QemuConfig},
};

use crate::{Failure, config::NodeConfig, output::say};

/// Presses the power button of all guests, and waits up to `grace` for them.
pub(crate) async fn stop(file: &Path, grace: Duration) -> Result<(), Failure> {
    let config = NodeConfig::load(file)?;
    let (data, Some(vm)) = (&config.node.data, &config.vm) else {
        say!("the node runs no machines");
        return Ok(());
    };
    // Relative paths lead elsewhere in another folder, where no guest would be found.
    if !data.join("identity").exists() {
        return Err(format!(
            "node.data: {} is no data folder: run the command in the folder in which the node runs",
            data.display()
        )
        .into());
    }
    // QEMU answers one program at a time, and a running node would record its machines as stopped for good.
    let _folder = DataFolder::open(data, &config.raft.cluster, config.node.id)?;
    let mut qemu = QemuConfig::new(data);
    qemu.images.clone_from(&vm.images);
    let failures = Qemu::open(qemu)?
        .shut_down_guests(grace, &Trash::new(data))
        .await;
    if !failures.is_empty() {
        return Err(failures.join("; ").into());
    }
    say!("no guest runs; the machines start again after a reboot of the host");
    Ok(())
}
