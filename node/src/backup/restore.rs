//! Command that creates the data folder of a node from a backup.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use blixard_raft_transport::openraft::{SnapshotFile, StoreOptions, members_in, restore};
use blixard_services::data_folder::DataFolder;

use crate::{
    Failure,
    admin::recover::alive,
    archive::{self, Omissions, RESTORED, RESTORING, fingerprints},
    config::NodeConfig,
    control::OwnFolder,
    durable,
    output::say,
    replica::Kv,
};

/// Creates the data folder of a node from a backup. The node then is a cluster of its own, which other nodes can join. With `machines_only`,
/// the node gets only its machines, and can join a running cluster.
///
/// # Errors
///
/// Returns an error and changes nothing if the backup is damaged, or if the node has data already.
pub async fn run(path: &Path, file: &Path, machines_only: bool) -> Result<(), Failure> {
    let (config, _, server) = NodeConfig::load_all(file)?;
    let (id, data) = (config.node.id, &config.node.data);
    let me = config.own_member();
    let me = me.ok_or("the configuration file does not list the node itself")?;
    check_empty(data, machines_only)?;
    if !machines_only {
        let members: Vec<_> = config.members.iter().map(|it| (it.id, it.info())).collect();
        let running = alive(&config, &server.network, &members).await?;
        if !running.is_empty() {
            return Err(format!(
                "the nodes {running:?} run and have data: to restore only node {id}, use --machines-only; to return the cluster to the backup, stop them first, and move their data folders away; nothing was changed"
            )
            .into());
        }
    }
    let is_new = !data.join("identity").exists();
    let opened = DataFolder::open(data, &config.raft.cluster, id)?;
    // No other restore can use the folder, because the data folder is locked.
    let draft = durable::Draft::create(data.join(DRAFT))?;
    let done = (|| {
        let mut omissions = Omissions::default();
        let machines = extract(path, &draft.0, id, &mut omissions)?;
        let missing = omissions.report()?;
        if machines {
            check_files(&config, &draft.0)?;
        }
        let mut store = None;
        if !machines_only {
            let options = StoreOptions::default().member(&config.raft.cluster, id);
            let snapshot = SnapshotFile::open(draft.0.join(archive::STATE))?;
            let raft = draft.0.join("raft");
            store = Some(restore(&raft, Kv, &options, &snapshot, me.info())?);
        }
        // No node starts while this file exists, so the files beside it come from an interrupted restore.
        if data.join(RESTORING).exists() {
            drop(["run", "raft"].map(|it| durable::Draft(data.join(it))));
            let _ = fs::remove_file(data.join(archive::RECORDS));
        }
        durable::write_private(&data.join(RESTORING), "")?;

        for name in ["run", archive::RECORDS, "raft"] {
            match fs::rename(draft.0.join(name), data.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        let user = ["SUDO_USER", "USER"]
            .into_iter()
            .find_map(|it| std::env::var(it).ok());
        let user = user.unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()));
        durable::write_private(&data.join(RESTORED), &format!("{user}\n{}", path.display()))?;
        durable::sync(data)?;
        if let Some(store) = store {
            OwnFolder::renew(&config, store);
        }
        config.own_data()?;
        fs::remove_file(data.join(RESTORING))?;
        durable::sync(data)?;
        Ok((machines, missing))
    })();
    if done.is_err() && is_new {
        let _ = fs::remove_file(data.join("identity"));
    }
    drop((draft, opened));
    config.own_data()?;
    let (has_machines, missing) = done?;
    if let Some(missing) = missing {
        eprintln!("{missing}\n");
    }
    let machines = if has_machines {
        "Its machines are stopped. Start them after you have checked that they do not run on another node."
    } else {
        "The backup contains no machines of this node."
    };
    let file = file.display();
    if machines_only {
        say!(
            "Node {id} can join the cluster. {machines}\n  node run {file}\n  node member replace FOLDER {id}     # or `member add`, if the cluster does not know the node"
        );
    } else {
        say!(
            "Node {id} has the data of the backup, and is a cluster of its own. {machines}\n  node run {file}\nThen start the other nodes with empty data folders, and add each of them:\n  node member add FOLDER ID\nPeers that were removed after the backup have their roles again: see `node member ls FOLDER`. Tokens that were used or revoked since then work again: see `node token FOLDER --list`."
        );
    }
    say!(
        "FOLDER is the folder with the keys of an administrator, such as the one that `node init` has created."
    );
    Ok(())
}

/// Extracts the replicated data and the machines of a node. Returns whether the backup contains machines of this node.
fn extract(path: &Path, to: &Path, id: u64, omissions: &mut Omissions) -> io::Result<bool> {
    let own = PathBuf::from(format!("nodes/{id}"));
    let mut has_machines = false;
    archive::read(path, |file, _, data| {
        let name = match file.strip_prefix(&own) {
            Ok(name) => name,
            Err(_) if file == Path::new(archive::STATE) => file,
            Err(_) if file == Path::new(archive::OMITTED) => return omissions.note(file, data),
            Err(_) => return Ok(()),
        };
        has_machines |= name != file;
        let place = to.join(name);
        let failed = |error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", place.display()))
        };
        durable::create_folder(place.parent().unwrap_or(to)).map_err(failed)?;
        let mut options = fs::File::options();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut out = options.open(&place).map_err(failed)?;
        io::copy(data, &mut out).map_err(failed)?;
        durable::sync(&place).map_err(failed)?;
        omissions.note(file, fs::File::open(&place).map_err(failed)?)
    })?;
    Ok(has_machines)
}

/// Refuses to give the machines of another node the files of this host that only have the same names.
fn check_files(config: &NodeConfig, draft: &Path) -> io::Result<()> {
    let Some((me, vm)) = config.own_member().zip(config.vm.as_ref()) else {
        return Ok(());
    };
    let files = fingerprints::strangers(draft, &vm.images)?;
    if files.is_empty() {
        return Ok(());
    }
    // The disks of the same node have changed since the backup if its machines have run.
    let members = members_in(&SnapshotFile::open(draft.join(archive::STATE))?)?;
    if members.get(&me.id).and_then(|it| it.field("key")) == Some(&me.key.to_string()) {
        eprintln!(
            "The backup does not recognise the files {files:?}. Before you start the machines, check that these are their disks.\n"
        );
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the backup may come from another host, and does not recognise the files {files:?} in {} as the disks of its machines: \
         move them away, repeat the command, and then put the disks of the machines there; nothing was changed",
        vm.images.display()
    )))
}

/// Checks that a data folder is new. An interrupted restore may have left files.
fn check_empty(data: &Path, machines_only: bool) -> Result<(), Failure> {
    let files = match fs::read_dir(data) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        _ if data.join(RESTORING).exists() => return Ok(()),
        files => files?,
    };
    for file in files {
        let name = file?.file_name();
        // `node join` creates the file `joining`, with which the node becomes a member at its first start.
        let is_new = name == "joining" && machines_only;
        if !is_new
            && !["identity", "identity.new", "lost+found", DRAFT]
                .iter()
                .any(|it| name == *it)
        {
            return Err(format!(
                "{} contains data ({}): stop the node and move it away, or use the configuration of a new node; nothing was changed",
                data.display(),
                name.display()
            )
            .into());
        }
    }
    Ok(())
}

/// Folder for the files until all of them were checked.
const DRAFT: &str = "restore.new";
