//! Opens the files that earlier releases have written. Each format has a folder in `tests/compat/stored`.

use std::{fs, path::Path, sync::Arc};

use blixard_harness::{folder::Folder, net::endpoint, tools::root};
use blixard_node::replica::{Command, Kv};
use blixard_node::{
    admin::{init::init, status::Admin},
    backup::restore,
    control::{Control as _, ControlClient},
    node::Node,
    store::kv::{Kv as _, KvClient},
};
use blixard_raft_transport::{
    Network, Transport, TransportConfig,
    openraft::{
        Clients, Machine, MemberInfo, State, StateStore, StoreOptions, Types, open, recover,
    },
};
use blixard_rpc::{Context, transport::iroh::IrohConnector};
use blixard_services::{
    data_folder::DataFolder,
    vm::{self, Vms as _, VmsClient},
};
use openraft::{
    Config, EntryPayload, Raft,
    storage::{RaftLogReader, RaftLogStorage, RaftStateMachine},
    type_config::alias::EntryOf,
};

/// Unpacks the files of a folder, and of the folders in it.
fn unpack(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_stem().unwrap());
        if path.is_dir() {
            unpack(&path, &target);
        } else {
            let content = zstd::decode_all(fs::File::open(path).unwrap()).unwrap();
            fs::write(target, content).unwrap();
        }
    }
}

/// The folder of node 1 of three nodes, which wrote 50 keys, built a snapshot after 40 of them, and then purged the log.
#[tokio::test]
async fn the_data_folder_of_format_1_opens_completely() {
    let stored = root().join("tests/compat/stored/format-1/raft");
    let folder = std::env::temp_dir().join(format!("blixard-stored-{}", std::process::id()));
    unpack(&stored, &folder);
    let options = StoreOptions::default().member("demo", 1);
    let (mut log, mut state) = open(&folder, Kv, &options).unwrap();
    assert!(!log.is_copy());

    let found = log.get_log_state().await.unwrap();
    let (purged, last) = (found.last_purged_log_id, found.last_log_id.unwrap());
    let mut reader = log.get_log_reader().await;
    let vote = reader.read_vote().await.unwrap().unwrap();
    assert_eq!((vote.leader_id.term, vote.leader_id.voted_for), (2, 1));
    let first = purged.map_or(0, |purged| purged.index + 1);
    let entries: Vec<EntryOf<Types<Kv>>> = reader
        .try_get_log_entries(first..last.index + 1)
        .await
        .unwrap();
    let values: Vec<String> = entries
        .into_iter()
        .filter_map(|entry| match entry.payload {
            EntryPayload::Normal(Command::Put { value, .. }) => Some(value),
            _ => None,
        })
        .collect();
    let written = (40..50).map(|index| format!("value {index}"));
    assert_eq!(values, written.collect::<Vec<_>>());

    let (applied, members) = state.applied_state().await.unwrap();
    assert_eq!(applied, Some(last));
    assert_eq!(members.voter_ids().collect::<Vec<_>>(), [1, 2, 3]);
    let view = state.reader().view().unwrap();
    for index in 0..50 {
        let value = view.get(format!("key/{index}").as_bytes()).unwrap();
        assert_eq!(value, Some(format!("value {index}").into_bytes()));
    }
    let snapshot = state.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(snapshot.meta.last_log_id.unwrap().index, 41);
    snapshot.snapshot.verify().unwrap();
    drop((log, reader, state, view));
    fs::remove_dir_all(folder).unwrap();
}

/// An application with these commands, which does not keep the first format of the log.
struct Application<C>(std::marker::PhantomData<C>);

impl<C: openraft::AppData + Clone> Machine for Application<C> {
    type Command = C;
    type Answer = ();

    fn apply(&self, _: &mut State<'_>, _: C) -> std::io::Result<()> {
        Ok(())
    }
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
enum Later {
    Put {
        value: String,
        key: String,
        ttl: Option<u64>,
    },
}

impl std::fmt::Display for Later {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self::Put { value, key, ttl } = self;
        write!(f, "{key} = {value}, {ttl:?}")
    }
}

async fn commands<C: openraft::AppData + Clone>(folder: &Folder) -> std::io::Result<Vec<String>> {
    let (mut log, _) = open(
        folder.path(),
        Application::<C>(Default::default()),
        &StoreOptions::default(),
    )?;
    let entries = log.get_log_reader().await.try_get_log_entries(..).await?;
    Ok(entries.iter().map(|it| it.payload.to_string()).collect())
}

#[tokio::test]
async fn commands_can_change_after_the_migration_to_format_2() {
    let [first, second] = [1, 2].map(|format| {
        let folder = Folder::new("stored");
        unpack(
            &root().join(format!("tests/compat/stored/format-{format}/raft")),
            folder.path(),
        );
        folder
    });
    let early = commands::<Later>(&first).await.unwrap_err();
    assert!(
        early.to_string().starts_with("entry 42 of the log"),
        "{early}"
    );
    commands::<Command>(&first).await.unwrap();
    let expected = Vec::from_iter((40..50).map(|it| format!("normal:key/{it} = value {it}, None")));
    for folder in [first, second] {
        assert_eq!(commands::<Later>(&folder).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_member_continues_alone_after_a_majority_was_lost() {
    let stored = root().join("tests/compat/stored/format-1/raft");
    let folder = std::env::temp_dir().join(format!("blixard-recovered-{}", std::process::id()));
    unpack(&stored, &folder);
    let files = ["log.redb", "state.redb"].map(|name| folder.join(name));
    let before = files.each_ref().map(|path| fs::read(path).unwrap());
    let recovery = recover(&folder, Kv, 1, MemberInfo::new("node-1")).unwrap();
    assert_eq!(recovery.last_entry, Some(51));
    assert_eq!(recovery.last_committed, recovery.last_entry);
    assert_eq!(recovery.last_applied, recovery.last_entry);
    let members = recovery.members.iter();
    assert_eq!(
        members.map(|it| (it.0, it.2)).collect::<Vec<_>>(),
        [(1, true), (2, true), (3, true)]
    );
    assert!(files.each_ref().map(|path| fs::read(path).unwrap()) == before);
    let store = recovery.finish().unwrap();

    let (log, state) = open(&folder, Kv, &StoreOptions::default()).unwrap();
    assert_eq!(log.store_id(), store);
    let reader = state.reader();
    let network = Network::new().iroh(IrohConnector::new(endpoint().await));
    let mut config = TransportConfig::new("demo", 1);
    config.snapshot.directory = folder.join("incoming");
    let clients = Clients::new(Transport::new(config, network).unwrap());
    let config = Arc::new(Config::default().validate().unwrap());
    let raft = Raft::<Types<Kv>, StateStore<Kv>>::new(1, config, clients, log, state);
    let raft = raft.await.unwrap();
    let put = |value: &str| Command::Put {
        key: "key/0".to_owned(),
        value: value.to_owned(),
    };
    let elected = raft.wait(None).current_leader(1, "alone").await.unwrap();
    let members: Vec<_> = elected.membership_config.nodes().collect();
    assert_eq!(members.len(), 1);
    assert_eq!(MemberInfo::from(members[0].1).store(), Some(store));
    raft.client_write(put("new")).await.unwrap();
    let view = reader.view().unwrap();
    assert_eq!(view.get(b"key/0").unwrap().unwrap(), b"new");
    assert_eq!(view.get(b"key/49").unwrap().unwrap(), b"value 49");
    raft.shutdown().await.unwrap();
    drop((raft, reader, view));
    fs::remove_dir_all(folder).unwrap();
}

/// Formats that were introduced in commit `70ceeb4`: an identity, and a backup with one key and one machine that has NAT.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_identity_and_the_backup_of_format_1_open_completely() {
    let stored = root().join("tests/compat/stored/format-1/node");
    let folder = Folder::new("stored-node");
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    unpack(&stored, &old);
    let data = DataFolder::open(&old, "demo", 1).unwrap();
    assert_eq!(data.id(), "40d8a6020d795f46d134da5ff39deccb");

    init(&new, 1).unwrap();
    let file = new.join("node-1.toml");
    restore::run(
        &old.join("backup.tar"),
        &file,
        restore::Options {
            allow_partial: true,
            ..Default::default()
        },
    )
    .await
    .unwrap();
    let node = Node::start(&file).await.unwrap();
    let admin = Admin::of(&new).await.unwrap();
    let (kv, cx) = (
        KvClient::new(admin.channels[&1].clone()),
        Context::background(),
    );
    assert_eq!(kv.get(&cx, "colour".into()).await.unwrap().unwrap(), "blue");
    let vms = VmsClient::new(admin.channels[&1].clone());
    let hardware = vms.get_hardware("web".into()).await.unwrap().hardware;
    assert_eq!(
        (
            &*hardware.machine_type,
            &*hardware.cpu_model,
            hardware.network
        ),
        ("pc-q35-7.2", "x86-64-v3", vm::Network::Nat)
    );
    node.shut_down().await;
}

/// The data folder of a cluster of one node, with a log mark, a key, a machine, a revoked viewer, and
/// one service that was moved to iroh.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_folder_of_commit_c824683_opens_completely() {
    let stored = root().join("tests/compat/stored/format-1/cluster");
    let folder = Folder::new("stored-cluster");
    init(folder.path(), 1).unwrap();
    let (file, data) = (
        folder.path().join("node-1.toml"),
        folder.path().join("1/data"),
    );
    unpack(&stored, &data);
    let revoked_keys = || {
        let text = fs::read_to_string(data.join("revoked")).unwrap();
        text.lines().skip(2).map(str::to_owned).collect::<Vec<_>>()
    };
    let revoked = revoked_keys();
    assert_eq!(revoked.len(), 1);
    // The copy of a single member needs this confirmation.
    blixard_node::admin::recover::run(&file, true)
        .await
        .unwrap();

    let node = Node::start(&file).await.unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let channel = || admin.channels[&1].clone();
    let colour = KvClient::new(channel())
        .get(&Context::background(), "colour".into())
        .await;
    assert_eq!(colour.unwrap().unwrap(), "blue");
    let plan = ControlClient::new(channel()).plan().await.unwrap();
    assert_eq!(plan.moved, [("kv".into(), "iroh".into())].into());
    let machines = admin.machines(None).await.unwrap();
    let machines: Vec<_> = machines.iter().map(|it| (it.node, &*it.vm.name)).collect();
    assert_eq!(machines, [(1, "web")]);
    node.shut_down().await;
    assert_eq!(revoked_keys(), revoked);
}

/// Unpacks the key and the data of a cluster of one node in maintenance, with its recorded folder and a machine.
fn node_in_maintenance(folder: &Folder) -> std::path::PathBuf {
    let (file, own) = (folder.path().join("node-1.toml"), folder.path().join("1"));
    let key = || {
        let secret = fs::read_to_string(own.join("secret")).unwrap();
        secret.parse::<iroh::SecretKey>().unwrap().public()
    };
    init(folder.path(), 1).unwrap();
    let new_key = key().to_string();
    unpack(
        &root().join("tests/compat/stored/format-1/maintenance"),
        &own,
    );
    // Maintenance belongs to the key of a node. Only gRPC would need a certificate for that key.
    for path in ["node-1.toml", "peers.toml", "members"].map(|it| folder.path().join(it)) {
        let text = fs::read_to_string(&path).unwrap();
        let text = text.replace(r#"carry = "grpc""#, r#"carry = "iroh""#);
        fs::write(path, text.replace(&new_key, &key().to_string())).unwrap();
    }
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_note_of_the_fourth_release_reveals_an_empty_folder() {
    let folder = Folder::new("stored-note");
    let file = node_in_maintenance(&folder);
    fs::remove_dir_all(folder.path().join("1/data")).unwrap();
    let node = Node::start(&file).await.unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let vms = VmsClient::new(admin.channels[&1].clone());
    let refusal = vms.get_hardware("web".into()).await.unwrap_err();
    assert!(refusal.message().contains("has lost its data"), "{refusal}");
    node.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_folder_of_the_fourth_release_opens_completely() {
    let folder = Folder::new("stored-maintenance");
    let (file, cx) = (node_in_maintenance(&folder), Context::background());
    blixard_node::admin::recover::run(&file, true)
        .await
        .unwrap();
    let node = Node::start(&file).await.unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let channel = || admin.channels[&1].clone();
    let colour = KvClient::new(channel()).get(&cx, "colour".into()).await;
    assert_eq!(colour.unwrap().unwrap(), "blue");
    assert_eq!(ControlClient::new(channel()).drained().await.unwrap(), [1]);
    let machines = admin.machines(None).await.unwrap();
    let machines: Vec<_> = machines.iter().map(|it| (it.node, &*it.vm.name)).collect();
    assert_eq!(machines, [(1, "web")]);
    node.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_the_fourth_release_recognises_its_disk() {
    let folder = Folder::new("stored-fingerprints");
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    unpack(
        &root().join("tests/compat/stored/format-1/maintenance"),
        &old,
    );
    init(&new, 1).unwrap();
    fs::create_dir_all(new.join("images")).unwrap();
    let (archive, file) = (old.join("backup.tar"), new.join("node-1.toml"));
    for (line, is_own) in [("junk\n", false), ("disk\n", true)] {
        fs::write(new.join("images/web.raw"), &line.repeat(20_000)[..65_536]).unwrap();
        let result = restore::run(&archive, &file, restore::Options::default()).await;
        assert_eq!(result.is_ok(), is_own, "{result:?}");
    }
}

/// Unpacks the files of `7de0b149`: a labelled image folder, the record of a machine on a bridge, and a machine without a record.
fn node_with_disks(folder: &Path) -> std::path::PathBuf {
    init(folder, 1).unwrap();
    unpack(&root().join("tests/compat/stored/format-1/disks"), folder);
    let notes = folder.join("1/data/image-folders");
    let (text, here) = (
        fs::read_to_string(&notes).unwrap(),
        folder.canonicalize().unwrap(),
    );
    fs::write(notes, text.replace("/srv/demo", here.to_str().unwrap())).unwrap();
    folder.join("node-1.toml")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_bridges_descriptions_and_labels_keep_their_meaning() {
    let folder = Folder::new("stored-disks");
    let (file, cx) = (node_with_disks(folder.path()), Context::background());
    let [label, away] = ["images/.blixard-folder", "away"].map(|it| folder.path().join(it));
    fs::rename(&label, &away).unwrap();
    let node = Node::start(&file).await.unwrap();
    blixard_node::admin::status::begin(folder.path())
        .await
        .unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let channel = || admin.channels[&1].clone();
    let (vms, control) = (VmsClient::new(channel()), ControlClient::new(channel()));
    let web = vms.get_hardware("web".into()).await.unwrap().hardware;
    assert_eq!([web.bridge, web.mac_address], ["br0", "7e:8b:91:bd:d4:9b"]);

    let late = control.all_unrecorded().await.unwrap().remove(0);
    let adopt = || control.adopt(&cx, late.uuid.clone(), late.name.clone());
    let refusal = adopt().await.unwrap_err();
    assert!(refusal.message().contains("image folder"), "{refusal}");
    fs::rename(away, label).unwrap();
    adopt().await.unwrap();
    let late = vms.get_hardware("late".into()).await.unwrap().hardware;
    assert_eq!(late.listener(8080).to_string(), "0.0.0.0:8080");
    node.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_marks_of_a_restore_and_a_recovery_are_obeyed() {
    let folder = Folder::new("stored-generation");
    let (file, path) = (node_with_disks(folder.path()), |it| folder.path().join(it));
    fs::rename(path("interrupted/restoring"), path("1/data/restoring")).unwrap();
    let refusal = Node::start(&file).await.map(drop).unwrap_err();
    assert!(refusal.to_string().contains("interrupted"), "{refusal}");
    fs::remove_file(path("1/data/restoring")).unwrap();

    let node = Node::start(&file).await.unwrap();
    blixard_node::admin::status::begin(folder.path())
        .await
        .unwrap();
    fs::rename(path("recovered/generation"), path("generation")).unwrap();
    let admin = Admin::of(folder.path()).await.unwrap();
    let refusal = admin.machines(None).await.unwrap_err();
    assert!(refusal.message().contains("before a recovery"), "{refusal}");
    node.shut_down().await;
}
