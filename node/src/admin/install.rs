//! `node install`: sets up the service of the Debian package.
//!
//! ```text
//! /etc/blixard/node.toml    configuration
//! /etc/blixard/admin/       keys of the administrator, on the first host; only root can read them
//! /var/lib/blixard/         keys, roles, images and data of the node; they belong to the user `blixard`
//! ```

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use clap::Args;

use super::{init, join, status};
use crate::{Failure, durable, output::say, relays::RelayArgs};

/// Arguments of `node install`.
#[derive(Args, Debug)]
pub struct Options {
    /// Joins a cluster with this line of `node token --role node`, instead of forming a new cluster;
    /// @FILE reads it from a file, and - from standard input
    #[arg(long, value_name = "TOKEN")]
    join: Option<String>,
    /// Host name or IP address at which other hosts reach this one; without it, a new cluster is limited to this host
    #[arg(long, value_name = "HOST")]
    listen: Option<String>,
    /// UDP port for iroh and TCP port for gRPC; metrics use the next port, on the loopback interface only
    #[arg(long, default_value_t = init::PORT)]
    port: u16,
    /// Name of a new cluster
    #[arg(long, default_value = "blixard", conflicts_with = "join")]
    name: String,
    #[command(flatten)]
    relays: RelayArgs,
    /// Serves only iroh, and opens no port for gRPC
    #[arg(long, conflicts_with = "join")]
    iroh_only: bool,
}

/// Creates the files of a node, starts its service, and forms or joins a cluster.
///
/// # Errors
///
/// Returns an error if the package is not installed, if the user is not root, if the host has a node already, or if the service does not start.
pub(crate) async fn run(options: &Options) -> Result<(), Failure> {
    check_host()?;
    let written = write_node(options).await?;
    // The node may read its configuration, which contains no secrets, but may not change it.
    fs::copy(&written, CONFIG)?;
    fs::set_permissions(CONFIG, Permissions::from_mode(0o644))?;
    durable::sync(Path::new(CONFIG))?;
    fs::remove_file(written)?;
    fs::copy(EXAMPLE_GUEST, Path::new(HOME).join("images/nano.elf"))?;
    // A mount point exists already, and may be readable for all users.
    fs::set_permissions(HOME, Permissions::from_mode(0o700))?;
    execute("chown", &["--recursive", "blixard:", HOME])?;

    execute("systemctl", &["enable", "--quiet", "--now", "blixard"]).map_err(|error| {
        let then = match options.join {
            Some(_) => String::new(),
            None => format!(" and `blixard node begin {ADMIN}`"),
        };
        format!(
            "{error}: `journalctl -u blixard` shows the cause; correct {CONFIG}, and run `systemctl start blixard`{then}"
        )
    })?;
    say!("the service blixard runs with {CONFIG}; put kernels and disks into {HOME}/images");
    if options.join.is_some() {
        say!("the node becomes a member now; `blixard member ls` on the first host shows it");
        return Ok(());
    }
    status::begin(Path::new(ADMIN)).await
}

fn check_host() -> Result<(), Failure> {
    if !Path::new(EXAMPLE_GUEST).exists() {
        return Err(
            "the Debian package blixard is not installed; without it, use `init` and `run`".into(),
        );
    }
    if !rustix::process::geteuid().is_root() {
        return Err("only root can set up the service: run the command with sudo".into());
    }
    if !sd_notify::booted()? {
        return Err("systemd does not run on this host; without it, use `init` and `run`".into());
    }
    let has_data = Path::new(HOME).exists() && !join::is_unused(Path::new(HOME))?;
    if has_data || Path::new(CONFIG).exists() || Path::new(ADMIN).exists() {
        return Err(format!(
            "this host has a node already: `systemctl status blixard` shows its state; to begin again, stop its machines and the service, and move {HOME} and {ETC} away"
        )
        .into());
    }
    Ok(())
}

/// Creates the keys and the settings of the node, and returns its configuration file.
async fn write_node(options: &Options) -> Result<PathBuf, Failure> {
    let (home, listen) = (Path::new(HOME), options.listen.as_deref());
    let relays = options.relays.read()?;
    if options.join.is_some() && !relays.urls.is_empty() {
        return Err("the token contains the relays of the cluster; leave out --relay".into());
    }
    durable::create_folder(Path::new(ETC))?;
    fs::set_permissions(ETC, Permissions::from_mode(0o755))?;
    let Some(token) = &options.join else {
        let host = listen.unwrap_or("127.0.0.1");
        return init::create_first(
            &options.name,
            Path::new(ADMIN),
            home,
            host,
            options.port,
            &relays,
            options.iroh_only,
        );
    };
    let (_, node) = join::enrol(token, home, listen, Some(options.port), true).await?;
    let (_, file) =
        node.ok_or("the token was for a client: create another one with `--role node`")?;
    Ok(file)
}

fn execute(program: &str, arguments: &[&str]) -> io::Result<()> {
    let failed = |cause: String| {
        io::Error::other(format!(
            "`{program} {}` has failed: {cause}",
            arguments.join(" ")
        ))
    };
    match Command::new(program).args(arguments).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failed(status.to_string())),
        Err(error) => Err(failed(error.to_string())),
    }
}

pub(crate) const CONFIG: &str = "/etc/blixard/node.toml";
pub(crate) const ADMIN: &str = "/etc/blixard/admin";
const ETC: &str = "/etc/blixard";
const HOME: &str = "/var/lib/blixard";
const EXAMPLE_GUEST: &str = "/usr/share/blixard/nano.elf";
