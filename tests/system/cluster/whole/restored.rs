//! A backup of a running cluster becomes a new cluster, with other keys and another name.

use std::{collections::BTreeSet, fs, time::Duration};

use blixard_harness::{folder::Folder, tools::installed};
use blixard_node::{
    admin::status::Admin,
    backup::{
        self, Nodes,
        restore::{self, Options},
    },
};
use blixard_node::{
    layout::Layout,
    replica::api::{Node as _, NodeClient},
};
use blixard_raft_cluster::{client::Client, load::Load, process::Processes, show::check};
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient, NewMember},
    image::{ImageFormat, Images as _, ImagesClient},
    vm::{Change, Disk, DiskFormat, VmSpec, VmState, Vms as _, VmsClient},
};
use blixard_system_tests::nano;

use super::{
    Cluster,
    moved::{patience, until},
    patiently,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_becomes_a_new_cluster() {
    let cluster = Cluster::start("backed-up", 3).await;
    let archives = Folder::new("archives");
    let file = archives.path().join("backup.tar");
    patiently(cluster.client.put("value", "backup")).await;
    let load = Load::start(&cluster.client, 2, 20);
    let unknown = Nodes::Some(BTreeSet::from([4]));
    let failed = backup::create(
        cluster.folder.path(),
        &file,
        &unknown,
        backup::DEFAULT_RATE,
        false,
    )
    .await;
    assert!(failed.unwrap_err().to_string().contains("has no node 4"));
    patiently(backup::create(
        cluster.folder.path(),
        &file,
        &Nodes::All,
        backup::DEFAULT_RATE,
        false,
    ))
    .await
    .unwrap();
    let book = load.stop().await;
    check(&cluster.client, &cluster.layout, &book)
        .await
        .unwrap();
    patiently(cluster.client.put("value", "later")).await;
    assert_eq!(fs::read_dir(archives.path()).unwrap().count(), 1);
    backup::verify(&file, false).unwrap();

    // Nothing is restored over existing data, or from a damaged backup.
    let error = patiently(restore::run(&file, &cluster.file(1), Options::default()))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("contains data"), "{error}");
    let folder = Folder::new("restored");
    blixard_node::admin::init::init(folder.path(), 3).unwrap();
    let configuration = folder.path().join("node-1.toml");
    let text = fs::read_to_string(&configuration).unwrap();
    let damaged = archives.path().join("damaged.tar");
    let whole = fs::read(&file).unwrap();
    fs::write(&damaged, &whole[..whole.len() / 2]).unwrap();
    let error = patiently(restore::run(&damaged, &configuration, Options::default()))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("damaged.tar: the backup is"),
        "{error}"
    );
    let data = folder.path().join("1/data");
    let left = fs::read_dir(&data).map_or(0, |files| files.count());
    assert_eq!(left, 0, "the failed restore has left files");
    assert_eq!(fs::read_to_string(&configuration).unwrap(), text);

    // The first node gets the data, and the others join it.
    patiently(restore::run(&file, &configuration, Options::default()))
        .await
        .unwrap();
    let mut processes = Processes::new(vec![env!("CARGO_BIN_EXE_whole_node").to_owned()]);
    let layout = Layout::open(folder.path()).unwrap();
    for member in &layout.members {
        processes.start(&layout, member.id).await.unwrap();
    }
    let admin = Admin::of(folder.path()).await.unwrap();
    let nodes = admin.channels.iter();
    let nodes = nodes.map(|(id, channel)| (*id, NodeClient::new(channel.clone())));
    let client = Client::of(nodes.collect());
    assert_eq!(
        patiently(client.get("value")).await.as_deref(),
        Some("backup")
    );
    let first = ClusterAdminClient::new(admin.channels[&1].clone());
    for id in 2..=3 {
        assert!(patiently(first.add(member(id))).await.unwrap().changed);
    }
    patiently(client.put("value", "new")).await;
    processes.kill(1).await.unwrap();
    assert_eq!(patiently(client.get("value")).await.as_deref(), Some("new"));
    let found = client.node(3).unwrap().local("value".to_owned()).await;
    assert!(found.unwrap().value.is_some());

    // A second cluster must not begin beside the running one.
    fs::remove_dir_all(&data).unwrap();
    let running = patiently(restore::run(&file, &configuration, Options::default())).await;
    let running = running.unwrap_err().to_string();
    assert!(running.contains("the nodes [2, 3] run"), "{running}");
}

/// A node is lost with its disk. The others still run, so it gets back only its machines.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_gets_its_machines_back() {
    if !installed("qemu-system-x86_64") {
        return;
    }
    let mut cluster = Cluster::start("machines", 3).await;
    let folder = cluster.folder.path().to_owned();
    fs::write(folder.join("images/disk.raw"), vec![7; 1 << 20]).unwrap();
    let channel = cluster.admin.channels[&2].clone();
    let images = ImagesClient::new(channel.clone()).with(patience());
    let share = async || {
        let shared = images.share("base".into(), "disk.raw".into(), ImageFormat::Raw, vec![]);
        patiently(shared.await.unwrap().collect()).await.unwrap();
        images.describe("base".into()).await.unwrap().image.hash
    };
    let disk = Disk {
        base: share().await,
        format: DiskFormat::Raw,
        ..Disk::default()
    };
    let spec = VmSpec {
        disks: vec![disk],
        ..nano()
    };
    let vms = VmsClient::new(channel).with(patience());
    let web = || "web".to_owned();
    vms.create(web(), spec, Change::default()).await.unwrap();
    vms.start(web(), Change::default()).await.unwrap();
    until(&vms, VmState::Running).await;
    let file = folder.join("backup.tar");
    patiently(backup::create(
        &folder,
        &file,
        &Nodes::All,
        backup::DEFAULT_RATE,
        false,
    ))
    .await
    .unwrap();

    let stop = Some(Duration::ZERO);
    vms.stop(web(), stop, Change::default()).await.unwrap();
    until(&vms, VmState::Stopped).await;
    cluster.processes.kill(2).await.unwrap();
    fs::remove_dir_all(folder.join("2/data")).unwrap();
    patiently(restore::run(
        &file,
        &cluster.file(2),
        Options {
            machines_only: true,
            ..Options::default()
        },
    ))
    .await
    .unwrap();
    cluster.processes.start(&cluster.layout, 2).await.unwrap();
    let admin = cluster.admin.cluster().await.unwrap();
    assert!(patiently(admin.replace(2)).await.unwrap().changed);
    until(&vms, VmState::Stopped).await;
    // The base image comes from the backup.
    vms.start(web(), Change::default()).await.unwrap();
    until(&vms, VmState::Running).await;
}

fn member(id: u64) -> NewMember {
    NewMember {
        id,
        ..NewMember::default()
    }
}
