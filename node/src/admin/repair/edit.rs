//! Reads the members of a node, and replaces files without losing their old content.

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path};

use blixard_raft_transport::openraft::{MemberInfo, recover};
use blixard_rpc::internal::small_file;

use crate::{
    Failure,
    config::{MemberSettings, NodeConfig},
    durable::{self, beside},
    output::say,
    replica::Kv,
};

/// Loads the file of a node. Its paths are relative to the working directory.
pub(super) fn load(file: &Path) -> Result<NodeConfig, Failure> {
    let config = NodeConfig::load(file)?;
    if config.node.access.is_relative() && !config.node.access.exists() {
        let access = config.node.access.display();
        return Err(format!(
            "there is no {access} here: run the command in the working directory of the node"
        )
        .into());
    }
    Ok(config)
}

/// Returns the members in the data of a stopped node.
pub(super) fn recorded_members(config: &NodeConfig) -> io::Result<Vec<MemberSettings>> {
    let data = recover(
        config.node.data.join("raft"),
        Kv,
        config.node.id,
        MemberInfo::default(),
    )?;
    let members = data
        .members
        .iter()
        .filter_map(|(id, info, _)| MemberSettings::of(*id, info))
        .collect();
    drop(data);
    config.own_data()?;
    Ok(members)
}

/// Replaces a file after `check` has accepted a draft. Owner, permissions and links stay.
pub(super) fn replace(
    file: &Path,
    text: &str,
    check: impl FnOnce(&Path) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let file = file.canonicalize()?;
    if small_file::read_to_string(&file)? == text {
        return Ok(());
    }
    let draft = beside(&file, ".new");
    let replaced = (|| {
        durable::write_private(&draft, text)?;
        check(&draft)?;
        copy_access(&file, &draft)?;
        keep_copy(&file)?;
        Ok(durable::rename(&draft, &file)?)
    })();
    replaced.map_err(|error: Failure| {
        let _ = fs::remove_file(&draft);
        format!("{} was not changed: {error}", file.display()).into()
    })
}

/// Copies a file to the first free name `FILE.before-repair-N`.
pub(super) fn keep_copy(file: &Path) -> io::Result<()> {
    let mut names = (1..u32::MAX).map(|number| beside(file, &format!(".before-repair-{number}")));
    let (copy, draft) = (
        names.find(|it| !it.exists()).unwrap_or_default(),
        beside(file, ".copy.new"),
    );
    fs::copy(file, &draft)?;
    copy_access(file, &draft)?;
    durable::rename(&draft, &copy)?;
    say!("The old file is kept as {}.", copy.display());
    Ok(())
}

/// Copies the owner and the permissions. The node may read a file of root through its group.
fn copy_access(from: &Path, to: &Path) -> io::Result<()> {
    let old = fs::metadata(from)?;
    std::os::unix::fs::chown(to, Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(to, old.permissions())
}
