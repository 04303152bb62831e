//! The members of a running cluster change: a node joins, the first node is removed, a node that has lost its data is replaced, and the
//! leadership moves. No file of the other nodes changes.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use blixard_harness::folder::Folder;
use blixard_node::admin::{files, join::join, status::Admin};
use blixard_node::layout::Layout;
use blixard_raft_cluster::{load::Load, process::Processes, show::check};
use blixard_rpc::{
    Channel, Code, Pool,
    transport::iroh::{IrohConnector, bind, presets},
};
use blixard_services::{
    cluster::{ClusterAdmin, ClusterAdminClient, Member, MemberStatus, NewToken, PeerRole},
    node::{NodeHealth, NodeHealthClient},
};

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_while_the_cluster_runs() {
    let mut cluster = Cluster::start("members", 3).await;
    let files = cluster.files();
    let writes = Load::start(&cluster.client, 2, 20);
    let admin = cluster.admin.cluster().await.unwrap();
    let before = patiently(admin.list()).await.unwrap();
    assert_eq!(before.members.len(), 3);
    assert!(
        before
            .members
            .iter()
            .all(|it| it.key.len() == 64 && it.store.len() == 32)
    );

    // A fourth node joins.
    let new = Folder::new("member-4");
    let token = admin.create_token(node(None, false)).await.unwrap();
    patiently(join(&token.token, new.path(), None, None))
        .await
        .unwrap();
    let joined = admin.list().await.unwrap().members.pop().unwrap();
    assert_eq!((joined.id, joined.status), (4, MemberStatus::Joined));
    files::write_members(new.path(), &before.members).unwrap();
    let mut fourth = Processes::new(vec![env!("CARGO_BIN_EXE_whole_node").to_owned()]);
    let layout = Layout::open(new.path()).unwrap();
    fourth.start(&layout, 4).await.unwrap();
    until(&admin, |members| {
        members.iter().any(|it| it.id == 4 && votes(it))
    })
    .await;

    // The first node is removed, also if it leads. It has no role any more.
    admin.transfer(1).await.unwrap();
    assert!(patiently(admin.remove(1)).await.unwrap().changed);
    let admin = ClusterAdminClient::new(cluster.admin.channels[&2].clone());
    assert!(!patiently(admin.remove(1)).await.unwrap().changed);
    let left = admin.list().await.unwrap();
    let ids: Vec<u64> = left.members.iter().map(|it| it.id).collect();
    assert_eq!(ids, [2, 3, 4]);
    let endpoint = bind(presets::Minimal, cluster.layout.secret(1).unwrap()).await;
    let pool = Pool::new(IrohConnector::new(endpoint.unwrap()));
    let channel = Channel::new(pool.channel(cluster.layout.members[1].peer()));
    let denied = async {
        loop {
            match NodeHealthClient::new(channel.clone()).check().await {
                Err(status) if status.code() == Code::PermissionDenied => return,
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    patiently(denied).await;
    cluster.processes.kill(1).await.unwrap();

    // The third node loses its data.
    let store = |members: &[Member]| members[1].store.clone();
    let lost = store(&left.members);
    patiently(admin.transfer(4)).await.unwrap();
    cluster.processes.kill(3).await.unwrap();
    fs::remove_dir_all(cluster.folder.path().join("3/data")).unwrap();
    cluster.processes.start(&cluster.layout, 3).await.unwrap();
    assert!(patiently(admin.replace(3)).await.unwrap().changed);
    until(&admin, |members| {
        votes(&members[1]) && store(members) != lost
    })
    .await;

    // The new nodes can lead, and no write was lost.
    patiently(admin.transfer(3)).await.unwrap();
    assert_eq!(admin.list().await.unwrap().leader, Some(3));
    let book = writes.stop().await;
    let mut layout = cluster.layout.clone();
    layout.members.retain(|it| it.id != 1);
    let written = check(&cluster.client, &layout, &book).await.unwrap();
    assert!(written > 20, "too few writes to draw a conclusion");
    assert!(
        cluster.files() == files,
        "a file of another node has changed"
    );
}

fn votes(member: &Member) -> bool {
    matches!(member.status, MemberStatus::Voter | MemberStatus::Leader)
}

async fn until(admin: &ClusterAdminClient, reached: impl Fn(&[Member]) -> bool) {
    patiently(async {
        while !reached(&admin.list().await.unwrap().members) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// A machine is lost. Another machine gets its id, and the old key loses its role.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_machine_replaces_a_lost_node() {
    let mut cluster = Cluster::start("lost", 3).await;
    patiently(cluster.client.put("key", "value")).await;
    cluster.processes.kill(2).await.unwrap();
    let admin = cluster.admin.cluster().await.unwrap();
    let status = patiently(admin.replace(2)).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let status = admin.create_token(node(Some(2), false)).await.unwrap_err();
    assert_eq!(status.code(), Code::AlreadyExists, "{status}");
    let token = admin.create_token(node(Some(2), true)).await.unwrap();
    let new = Folder::new("replacement");
    patiently(join(&token.token, new.path(), Some("127.0.0.1"), None))
        .await
        .unwrap();
    let members = admin.list().await.unwrap().members;
    files::write_members(new.path(), &members).unwrap();
    let layout = Layout::open(new.path()).unwrap();
    cluster.processes.start(&layout, 2).await.unwrap();
    let old = cluster.layout.members[1].key.to_string();
    until(&admin, |it| {
        it.len() == 3 && votes(&it[1]) && it[1].key != old
    })
    .await;

    // The new node is found by clients that update their list of members.
    let members = admin.list().await.unwrap().members;
    assert!(files::write_members(cluster.folder.path(), &members).unwrap());
    let admin = Admin::of(cluster.folder.path()).await.unwrap();
    let second = ClusterAdminClient::new(admin.channels[&2].clone());
    // On a busy machine, the new node may have won an election since it joined.
    patiently(second.transfer(1)).await.unwrap();
    assert!(patiently(second.transfer(2)).await.unwrap().changed);
}

fn node(id: Option<u64>, replace: bool) -> NewToken {
    NewToken {
        role: PeerRole::Node,
        id,
        replace,
        ..NewToken::default()
    }
}

impl Cluster {
    /// Returns the content of all files outside of the data folders, except for the ids of those
    /// folders, which the nodes note on their own.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        let mut open = vec![self.folder.path().to_owned()];
        while let Some(path) = open.pop() {
            if path.is_file() {
                files.insert(path.clone(), fs::read(path).unwrap());
            } else if !path.ends_with("data") {
                let entries = fs::read_dir(path).unwrap();
                open.extend(entries.map(|entry| entry.unwrap().path()));
            }
        }
        files.retain(|path, _| {
            let name = path.file_name().unwrap().to_string_lossy();
            // Each node keeps notes beside its key.
            !name.starts_with("secret.")
        });
        files
    }
}
