//! Other users of the system cannot access the files of machines.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
    time::Duration,
};

use blixard_harness::{net::soon, tools::installed};
use blixard_services::vm::{
    Change, Disk, DiskFormat, MigrationMode, QemuConfig, VmSpec, VmState, Vms,
};
use rustix::{fs::Mode, process::umask};

use crate::vm::{
    migrate::{Pair, migrate, until_moved},
    node::{Folder, Node, QEMU, nano, until},
};

fn change() -> Change {
    Change::default()
}

/// Sets the umask of most systems, with which programs create files that everyone can read.
fn set_umask() {
    umask(Mode::from_raw_mode(0o022));
}

/// Checks that only the owner can access the files and folders below `folder`, and returns their names.
fn check_below(folder: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let (path, found) = (entry.path(), entry.metadata().unwrap());
        let expected = if found.is_dir() { 0o700 } else { 0o600 };
        let mode = found.permissions().mode() & 0o777;
        assert_eq!(mode, expected, "{} has the mode {mode:o}", path.display());
        names.insert(entry.file_name().into_string().unwrap());
        if found.is_dir() {
            names.extend(check_below(&path));
        }
    }
    names
}

#[tokio::test]
async fn only_the_owner_can_access_the_files_of_machines() {
    if !installed(QEMU) || !installed("qemu-img") {
        return;
    }
    set_umask();
    let folder = Folder::new();
    let (data, base) = (folder.0.join("data"), folder.0.join("base"));
    fs::write(&base, vec![7; 1 << 20]).unwrap();
    // An existing folder is restricted.
    fs::create_dir_all(data.join("run")).unwrap();
    let find = move |_| {
        let base = base.clone();
        async move { Ok(base) }
    };
    // The accelerator is detected, which creates further files.
    let config = QemuConfig::new(&data).bases(find, |_| false);
    let kernel = folder.0.join("images/nano.elf");
    let node = Node::with(folder, config).await;
    let copy = data.join("images/nano.elf");
    fs::copy(kernel, &copy).unwrap();
    fs::set_permissions(copy, Permissions::from_mode(0o600)).unwrap();
    let disk = Disk {
        base: "07".repeat(32),
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    let vms = &node.vms;
    soon(vms.create("a".into(), spec, change())).await.unwrap();
    soon(vms.start("a".into(), change())).await.unwrap();
    until(vms, "a", VmState::Running).await;
    let created = vms.create_snapshot("a".into(), "runs".into(), change());
    soon(created).await.unwrap();
    let names = check_below(&data);
    for name in [
        "accelerator",
        "agent",
        "console",
        "console.log",
        "disk0.qcow2",
        "lock",
        "log",
        "probe.elf",
        "qmp",
    ] {
        assert!(names.contains(name), "there is no {name}: {names:?}");
    }
    let zero = Some(Duration::ZERO);
    soon(vms.stop("a".into(), zero, change())).await.unwrap();
    until(vms, "a", VmState::Stopped).await;
    let created = vms.create_snapshot("a".into(), "stopped".into(), change());
    soon(created).await.unwrap();
    let restored = vms.restore_snapshot("a".into(), "stopped".into(), change());
    soon(restored).await.unwrap();
    check_below(&data);
}

#[tokio::test]
async fn only_the_owner_can_access_migrated_disks() {
    if !installed("qemu-img") {
        return;
    }
    set_umask();
    for mode in [MigrationMode::Live, MigrationMode::Cold] {
        let Some(pair) = Pair::new().await else {
            return;
        };
        let (a, b) = (&pair.a, &pair.b);
        let images = a.folder.0.join("images");
        fs::create_dir(images.join("deep")).unwrap();
        let formats = [("raw", DiskFormat::Raw), ("qcow2", DiskFormat::Qcow2)];
        let disks = formats.map(|(name, format)| {
            let image = format!("deep/{name}");
            let mut img = Command::new("qemu-img");
            let made = img.args(["create", "-q", "-f", name]);
            let made = made.arg(images.join(&image)).arg("1M").status();
            assert!(made.unwrap().success());
            Disk {
                image,
                format,
                ..Disk::default()
            }
        });
        let spec = VmSpec {
            disks: disks.into(),
            ..nano()
        };
        let created = a.vms.create("web".into(), spec, change());
        soon(created).await.unwrap();
        if mode == MigrationMode::Live {
            soon(a.vms.start("web".into(), change())).await.unwrap();
            until(&a.vms, "web", VmState::Running).await;
        }
        let mut events = soon(a.vms.watch(None)).await.unwrap();
        migrate(a, "web", "b", mode).await;
        until_moved(&mut events).await;
        let images = b.folder.0.join("images");
        // The test itself has created these two.
        for (path, mode) in [("", 0o700), ("nano.elf", 0o600)] {
            fs::set_permissions(images.join(path), Permissions::from_mode(mode)).unwrap();
        }
        let names = check_below(&images);
        assert_eq!(names.len(), 4, "{names:?}");
    }
}
