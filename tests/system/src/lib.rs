//! The specification of a machine that boots the tiny guest of `services/guest`, for the programs of this package.

use blixard_services::vm::{KernelBoot, VmSpec};

/// Returns a machine that boots the tiny guest, which must be in the image folder as `nano.elf`.
#[must_use]
pub fn nano() -> VmSpec {
    VmSpec {
        cpus: 1,
        memory_bytes: 32 << 20,
        kernel: Some(KernelBoot {
            kernel: "nano.elf".into(),
            ..KernelBoot::default()
        }),
        ..VmSpec::default()
    }
}
