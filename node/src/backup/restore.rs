//! Command that creates the data folder of a node from a backup.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use blixard_raft_transport::openraft::{SnapshotFile, StoreOptions, recover, restore};
use blixard_rpc::status::OneLine;
use blixard_services::data_folder::DataFolder;
use clap::Args;

use super::files::Files;
use crate::{
    Failure,
    admin::recover::{alive, latest_term},
    archive::{self, Omissions, RESTORED, RESTORING},
    cluster::admission_store::DISMISS,
    config::NodeConfig,
    control::OwnFolder,
    durable,
    output::say,
    replica::Kv,
};

/// Options of `node restore`.
#[derive(Args, Clone, Copy, Debug, Default)]
#[command(about = None, long_about = None)]
pub struct Options {
    /// Restores only the machines of the node, which then joins a running cluster
    #[arg(long)]
    pub machines_only: bool,
    /// Keeps the roles of the clients and nodes that had joined, and the tokens, even if they were removed after the backup
    #[arg(long, conflicts_with = "machines_only")]
    pub keep_access: bool,
    /// Restores the node even if its machines will lack files
    #[arg(long)]
    pub allow_partial: bool,
}

/// Creates the data folder of a node from a backup. The node then is a cluster of its own, which other nodes can join.
///
/// # Errors
///
/// Returns an error and changes nothing if the backup is damaged or does not bring the machines back whole, or if the node has data already.
pub async fn run(path: &Path, file: &Path, options: Options) -> Result<(), Failure> {
    let machines_only = options.machines_only;
    let config = NodeConfig::load(file)?;
    let (id, data) = (config.node.id, &config.node.data);
    let me = config.own_member();
    let me = me.ok_or("the configuration file does not list the node itself")?;
    check_empty(data, machines_only)?;
    if !machines_only {
        let members: Vec<_> = config.members.iter().map(|it| (it.id, it.info())).collect();
        let running = alive(&config, &members).await?;
        let running = Vec::from_iter(running.into_keys());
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
        let files = match &config.vm {
            Some(vm) => Files::plan(&omissions, id, &draft.0, &vm.images)?,
            None => Files::default(),
        };
        let mut missing = omissions.noted();
        missing.retain(|it| it.starts_with(&format!("node {id}:")) || !it.starts_with("node "));
        missing.extend(files.missing.iter().cloned());
        if !missing.is_empty() && !options.allow_partial {
            let lacks = OneLine(missing.join("; "));
            return Err(io::Error::other(format!(
                "the restored node would lack: {lacks}.\nRemove the causes, or add --allow-partial; nothing was changed"
            )));
        }
        let mut store = None;
        if !machines_only {
            let member = StoreOptions::default().member(&config.raft.cluster, id);
            let snapshot = SnapshotFile::open(draft.0.join(archive::STATE))?;
            let raft = draft.0.join("raft");
            restore(&raft, Kv, &member, &snapshot, me.info())?;
            store = Some(
                recover(&raft, Kv, id, me.info())?
                    .after_term(latest_term(&config))
                    .finish()?,
            );
        }
        // No node starts while this file exists, so the files beside it come from an interrupted restore.
        if data.join(RESTORING).exists() {
            drop(["run", "raft", TRASH].map(|it| durable::Draft(data.join(it))));
            for name in [archive::RECORDS, DISMISS] {
                let _ = fs::remove_file(data.join(name));
            }
        }
        durable::write_private(&data.join(RESTORING), "")?;

        files.put(&draft.0, config.key_file())?;
        if !machines_only && !options.keep_access {
            durable::write_private(&data.join(DISMISS), "")?;
        }
        // The node takes the base images from its trash when it starts.
        for (from, name) in [
            ("run", "run"),
            (archive::RECORDS, archive::RECORDS),
            ("raft", "raft"),
            (archive::IMAGES, TRASH),
        ] {
            match fs::rename(draft.0.join(from), data.join(name)) {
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
    if !missing.is_empty() {
        let lacks = archive::report("The restored node lacks", &missing);
        eprintln!(
            "{lacks}\nPut the files into the image folder. A machine uses such a disk after `blixard vm adopt NAME`.\n"
        );
    }
    let access = match options.keep_access {
        true => {
            "Peers that were removed after the backup may have their roles again: see `blixard member ls FOLDER`. Tokens that were used or revoked since then work again: see `node token FOLDER --list`."
        }
        false => {
            "Only the keys in the file of roles have access. A key that was removed after the backup stays removed only if the file `.removed` beside the key of the node lists it: check the file of roles with `blixard member ls`. Other clients join again with new tokens; without an administrator, run `node repair admin`."
        }
    };
    let machines = if has_machines {
        "Its machines are stopped. Start them after you have checked that they do not run on another node."
    } else {
        "The backup contains no machines of this node."
    };
    let file = file.display();
    if machines_only {
        say!(
            "Node {id} can join the cluster. {machines}\n  blixard node run {file}\n  blixard member replace FOLDER {id}     # or `member add`, if the cluster does not know the node"
        );
    } else {
        say!(
            "Node {id} has the data of the backup, and is a cluster of its own. {machines}\n  blixard node run {file}\nThen run `node restore` with `--machines-only` on each other node, start it, and add it:\n  blixard member add FOLDER ID\n{access}"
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
        durable::write_sparse(&place, data).map_err(failed)?;
        omissions.note(file, fs::File::open(&place).map_err(failed)?)
    })?;
    Ok(has_machines)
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
const TRASH: &str = "trash";
