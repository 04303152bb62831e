//! [`DiskFiles`]: the files that replace the disks of a machine on another host.

use blixard_services::vm::Vm;
use clap::Args;

/// Files for the disks that are not based on an image. A name does not identify a file on another
/// host, so the operator chooses each of them.
#[derive(Args, Clone, Debug, Default)]
#[command(about = None, long_about = None)]
pub struct DiskFiles {
    /// Use this file in the image folder of --node for the machine's disk OLD, in place of the one in the backup
    #[arg(long = "disk", value_name = "[OLD=]FILE")]
    disks: Vec<String>,
}

impl DiskFiles {
    /// Puts the files into a machine that is to be created on one of `nodes`. The disks at the
    /// positions `carried` need no file, and lose their place in that list if they get one.
    pub(super) fn apply(
        &self,
        vm: &mut Vm,
        nodes: &[u64],
        carried: &mut Vec<u32>,
    ) -> Result<(), String> {
        let (name, mut unused) = (&vm.name, Vec::from_iter(&self.disks));
        let mut disks = Vec::from_iter(
            (0..)
                .zip(&mut vm.spec.disks)
                .filter(|it| it.1.base.is_empty()),
        );
        if !unused.is_empty() && nodes.len() != 1 {
            return Err(
                "a file is on one node: write `--node ID --disk FILE`; nothing was changed"
                    .to_owned(),
            );
        }
        let is_single = disks.len() == 1;
        for (index, old) in disks.iter_mut().map(|it| (it.0, &mut it.1.image)) {
            let prefix = format!("{old}=");
            let at = unused.iter().position(|it| {
                *it == old || it.starts_with(&prefix) || is_single && !it.contains('=')
            });
            if at.is_none() && carried.contains(&index) {
                continue;
            }
            carried.retain(|it| *it != index);
            let at = at.ok_or_else(|| {
                format!(
                    "no --disk names the disk {old:?} of {name}, which does not come from a backup: copy \
                     the disk to the image folder of a node, and add `--node ID --disk {old}=FILE`; nothing was changed"
                )
            })?;
            let file = unused.remove(at);
            file.strip_prefix(&prefix).unwrap_or(file).clone_into(old);
        }
        unused.first().map_or(Ok(()), |it| {
            Err(format!(
                "--disk {it}: {name} has no such disk; nothing was changed"
            ))
        })
    }
}
