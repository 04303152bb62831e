//! Replacements for the types of machines, with the fields that the included files use.

use std::{path::PathBuf, str::Utf8Error};

#[derive(Default)]
pub struct Vm {
    pub name: String,
    pub spec: Spec,
}

impl Vm {
    /// Creates a machine from the names of its disks, which are separated by commas.
    pub fn with_disks(images: &str) -> Self {
        let mut vm = Self::default();
        vm.spec.disks.extend(images.split(',').map(|it| Disk {
            image: it.to_owned(),
            ..Disk::default()
        }));
        vm
    }
}

#[derive(Default)]
pub struct Spec {
    pub disks: Vec<Disk>,
    pub kernel: Option<Kernel>,
}

#[derive(Default)]
pub struct Disk {
    pub image: String,
    pub base: String,
    pub read_only: bool,
}

pub struct OwnDisk;

impl OwnDisk {
    pub fn copy_name(index: usize, _: &Disk) -> String {
        format!("file{index}")
    }
}

pub struct Kernel {
    pub kernel: String,
    pub initrd: String,
}

#[derive(Default)]
pub struct BackedUpVm {
    pub vm: Vm,
    pub folder: PathBuf,
    pub overlays: usize,
}

impl BackedUpVm {
    pub fn read_all(images: &[u8]) -> Result<Vec<Self>, Utf8Error> {
        Ok(vec![Self {
            vm: Vm::with_disks(str::from_utf8(images)?),
            ..Self::default()
        }])
    }
}
