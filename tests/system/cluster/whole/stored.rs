//! Clusters of three nodes that earlier builds have stored start with all their data. Each format has
//! an archive in `tests/compat/stored/clusters`, which `.ci/release/store COMMIT` has written.
//!
//! The data contains ports and absolute paths. The tests therefore run in a lab, where every port is
//! free and the cluster is always in the same folder.

use std::{env, fs, path::Path, time::Duration};

use blixard_harness::{
    folder::Folder,
    lab,
    tools::{installed, root},
};
use blixard_node::replica::api::Node as _;
use blixard_node::{
    admin::status::Admin,
    certificates::{self, authority},
};
use blixard_rpc::Code;
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient, MemberStatus, NewToken, PeerRole},
    image::Images as _,
    status::{NodeStatus as _, NodeStatusClient},
    vm::{Change, Disk, DiskFormat, VmSpec, VmState, Vms as _, VmsClient},
};
use blixard_system_tests::nano;

use super::{
    Cluster, current_node, patiently, released_node, start_nodes,
    upgraded::{patience, process_of},
};

#[test]
fn the_cluster_of_commit_aaa05ce_starts() {
    check("aaa05ce", Clients::None);
}

#[test]
fn the_cluster_of_commit_70ceeb4_starts() {
    check("70ceeb4", Clients::Joined);
}

#[test]
fn the_cluster_of_commit_c824683_starts() {
    check("c824683", Clients::Joined);
}

#[test]
fn the_cluster_of_commit_daa35c99_starts() {
    check("daa35c99", Clients::Joined);
}

#[test]
fn the_cluster_of_commit_9f307b3e_starts() {
    check("9f307b3e", Clients::Joined);
}

#[test]
fn the_cluster_of_commit_ad0ddcd0_starts() {
    check("ad0ddcd0", Clients::Joined);
}

/// Clients of a cluster besides its administrator.
#[derive(PartialEq)]
enum Clients {
    /// The first format has no tokens.
    None,
    /// Two viewers have joined with tokens, and one of them was removed.
    Joined,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn check(commit: &str, clients: Clients) {
    if !installed("qemu-system-x86_64") || !lab::enter() {
        return;
    }
    let folder = mounted_folder();
    let archive = root().join(format!("tests/compat/stored/clusters/{commit}.tar.zst"));
    let archive = zstd::decode_all(fs::File::open(archive).unwrap()).unwrap();
    fs::write(TAR, archive).unwrap();
    lab::run(&format!("tar -xpf {TAR} -C {FOLDER} --no-same-owner"));
    // Nodes renew their own certificates when they start.
    for client in ["", VIEWER, REMOVED].map(|name| folder.path().join(name)) {
        let certificate = client.join("client/certificate.pem");
        if certificate.exists() {
            certificates::renew(&certificate, folder.path(), authority::CLIENT_VALIDITY).unwrap();
        }
    }

    let processes = start_nodes(&folder, current_node()).await;
    let cluster = Cluster::connect(folder, processes).await;
    patiently(cluster.client.put("new", "value")).await;
    cluster.caught_up().await;
    for id in 1..=3 {
        let node = cluster.client.node(id).unwrap();
        for (key, value) in pairs().chain([("new".into(), "value".into())]) {
            let found = node.local(key).await.unwrap().value;
            assert_eq!(found, Some(value), "node {id}");
        }
    }
    cluster.check_members(clients).await;
    // The providers check the content while they send it.
    cluster.owns_the_image().await;
    cluster.fetch_the_image(3, 1).await;
    cluster.check_machines().await;
}

/// Runs the released node in `BLIXARD_RELEASED`, and writes the archive `BLIXARD_STORED`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes into the sources; `.ci/release/store` runs it"]
async fn store_a_cluster() {
    let archive = env::var("BLIXARD_STORED").expect("`.ci/release/store` names the archive");
    if !lab::enter() {
        return;
    }
    let folder = mounted_folder();
    lab::run(&format!("\"$BLIXARD_RELEASED\" node init {FOLDER}"));
    let mut cluster = Cluster::form(folder, released_node()).await;
    for (index, (key, value)) in pairs().enumerate() {
        patiently(cluster.client.put(&key, "overwritten")).await;
        patiently(cluster.client.put(&key, &value)).await;
        // Some pairs are in the snapshots, and the others only in the logs and the states.
        if index == 20 {
            for id in 1..=3 {
                cluster.client.node(id).unwrap().snapshot().await.unwrap();
            }
        }
    }
    if cluster.folder.path().join(authority::KEY_FILE).exists() {
        cluster.admit_viewers().await;
    }
    cluster.share_an_image().await;
    cluster.create_machines().await;
    cluster.caught_up().await;
    cluster.processes.kill(3).await.unwrap();
    for id in [2, 1] {
        cluster.processes.terminate(id).await.unwrap();
    }
    // This format keeps the exact times, by which nodes recognise the files of images.
    lab::run(&format!(
        "tar -cf {TAR} -C {FOLDER} --format=posix --sort=name --numeric-owner ."
    ));
    let compressed = zstd::encode_all(fs::File::open(TAR).unwrap(), 19).unwrap();
    fs::write(archive, compressed).unwrap();
}

impl Cluster {
    async fn admit_viewers(&self) {
        let admin = ClusterAdminClient::new(self.admin.channels[&1].clone()).with(patience());
        for name in [VIEWER, REMOVED] {
            let viewer = NewToken {
                role: PeerRole::Viewer,
                ..NewToken::default()
            };
            let token = admin.create_token(viewer).await.unwrap().token;
            lab::run(&format!(
                "\"$BLIXARD_RELEASED\" node join {token} {FOLDER}/{name}"
            ));
        }
        assert!(admin.revoke(key_of(REMOVED)).await.unwrap().changed);
    }

    async fn check_members(&self, clients: Clients) {
        let admin = ClusterAdminClient::new(self.admin.channels[&1].clone()).with(patience());
        let list = admin.list().await.unwrap();
        let voting = [MemberStatus::Leader, MemberStatus::Voter];
        let voters = list
            .members
            .iter()
            .filter(|member| voting.contains(&member.status));
        assert_eq!(Vec::from_iter(voters.map(|member| member.id)), [1, 2, 3]);
        if clients == Clients::None {
            return;
        }
        let role = |name| {
            let found = list.clients.iter().find(|found| found.key == key_of(name));
            found.map(|client| client.role)
        };
        assert_eq!([VIEWER, REMOVED].map(role), [Some(PeerRole::Viewer), None]);
        for (name, expected) in [(VIEWER, Ok(())), (REMOVED, Err(Code::PermissionDenied))] {
            let client = Admin::of(&self.folder.path().join(name)).await.unwrap();
            for (id, channel) in &client.channels {
                let status = NodeStatusClient::new(channel.clone()).with(patience());
                let read = status.cluster().await.map(drop);
                let read = read.map_err(|status| status.code());
                assert_eq!(read, expected, "{name} on node {id}");
                let change = ClusterAdminClient::new(channel.clone()).remove(3).await;
                assert_eq!(change.unwrap_err().code(), Code::PermissionDenied);
            }
        }
    }

    /// Leaves a machine on each node that has run and is stopped. Those with a disk have a snapshot.
    async fn create_machines(&self) {
        for (id, vms, name) in self.machines() {
            let spec = self.spec(id).await;
            let created = vms.create(name.clone(), spec.clone(), Change::default());
            created.await.unwrap();
            vms.start(name.clone(), Change::default()).await.unwrap();
            process_of(&vms, &name).await;
            let stopped = vms.stop(name.clone(), Some(Duration::ZERO), Change::default());
            stopped.await.unwrap();
            patiently(async {
                while vms.get(name.clone()).await.unwrap().vm.state != VmState::Stopped {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            })
            .await;
            if !spec.disks.is_empty() {
                let saved = vms.create_snapshot(name, SNAPSHOT.into(), Change::default());
                saved.await.unwrap();
            }
        }
    }

    async fn check_machines(&self) {
        for (id, vms, name) in self.machines() {
            let vm = vms.get(name.clone()).await.unwrap().vm;
            assert_eq!(
                (vm.state, &vm.spec),
                (VmState::Stopped, &self.spec(id).await)
            );
            if !vm.spec.disks.is_empty() {
                let restored =
                    vms.restore_snapshot(name.clone(), SNAPSHOT.into(), Change::default());
                restored.await.unwrap();
            }
            vms.start(name.clone(), Change::default()).await.unwrap();
            process_of(&vms, &name).await;
        }
        // Nodes add the machines of the first two formats to the list of the cluster.
        self.lists_all_machines().await;
    }

    /// Returns the machine of a node. The first two nodes use the image as the base of a disk.
    pub(super) async fn spec(&self, id: u64) -> VmSpec {
        let image = self.images(1).describe("base".into()).await.unwrap().image;
        let disk = Disk {
            base: image.hash,
            format: DiskFormat::Raw,
            ..Disk::default()
        };
        VmSpec {
            disks: if id < 3 { vec![disk] } else { vec![] },
            ..nano()
        }
    }

    /// Returns the id of each node, its client, and the name of its machine.
    fn machines(&self) -> impl Iterator<Item = (u64, VmsClient, String)> {
        self.admin.channels.iter().map(|(id, channel)| {
            let vms = VmsClient::new(channel.clone()).with(patience());
            (*id, vms, format!("web-{id}"))
        })
    }
}

/// Returns an empty folder, which is also at the path [`FOLDER`].
fn mounted_folder() -> Folder {
    let folder = Folder::new("stored");
    let path = folder.path().display();
    lab::run(&format!("mkdir {FOLDER}; mount --bind {path} {FOLDER}"));
    folder
}

fn pairs() -> impl Iterator<Item = (String, String)> {
    (0..30).map(|index| (format!("key/{index}"), format!("Grüße {index}")))
}

/// Returns the public key of the client in this folder of the cluster.
fn key_of(client: &str) -> String {
    let secret = fs::read_to_string(Path::new(FOLDER).join(client).join("client/secret"));
    let secret: iroh::SecretKey = secret.unwrap().trim().parse().unwrap();
    secret.public().to_string()
}

const FOLDER: &str = "/run/cluster";
const TAR: &str = "/run/cluster.tar";
const VIEWER: &str = "viewer";
const REMOVED: &str = "removed";
const SNAPSHOT: &str = "before";
