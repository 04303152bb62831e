//! [`Template`]: the configuration file of a new node.

use std::{
    fmt::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    Failure,
    certificates::authority,
    quoted::quoted,
    relays::{self, Relays},
};

/// Values in the configuration file of a new node.
pub(crate) struct Template<'a> {
    /// Id of the node.
    pub(crate) id: u64,
    /// Name of the cluster.
    pub(crate) cluster: &'a str,
    /// Addresses at which the node listens, for iroh, gRPC and metrics.
    pub(crate) listen: [SocketAddr; 3],
    pub(crate) paths: Paths,
    pub(crate) relays: &'a Relays,
    /// Whether the node opens no TCP port for gRPC.
    pub(crate) is_iroh_only: bool,
    /// Transport that carries the services.
    pub(crate) carry: &'a str,
    /// Transport for calls to other members.
    pub(crate) raft_carry: &'a str,
    /// Election timeout of the cluster, if it is not the default.
    pub(crate) election_timeout: Option<Duration>,
    /// Members of the cluster, including the node.
    pub(crate) members: &'a [MemberText],
}

/// Member in a configuration file.
pub(crate) struct MemberText {
    pub(crate) id: u64,
    pub(crate) key: String,
    /// Address for iroh. Empty if there is none.
    pub(crate) iroh: String,
    /// URL for gRPC. Empty if there is none.
    pub(crate) grpc: String,
}

/// Paths in a configuration file.
pub(crate) struct Paths {
    secret: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
    authority: PathBuf,
    data: PathBuf,
    access: PathBuf,
    images: PathBuf,
    shared: PathBuf,
}

impl Paths {
    /// Returns the paths of a node whose own files are in the folder `own`.
    pub(crate) fn new(shared: &Path, own: &Path) -> Self {
        Self {
            secret: own.join("secret"),
            certificate: own.join("certificate.pem"),
            key: own.join("key.pem"),
            authority: shared.join(authority::CERTIFICATE_FILE),
            data: own.join("data"),
            access: shared.join("peers.toml"),
            images: shared.join("images"),
            shared: shared.to_owned(),
        }
    }
}

impl Template<'_> {
    /// Returns the content of the file.
    ///
    /// # Errors
    ///
    /// Returns an error if a path is not valid UTF-8, which TOML requires.
    pub(crate) fn text(&self) -> Result<String, Failure> {
        let [bind, listen, metrics] = self.listen;
        let Paths {
            secret,
            certificate,
            key,
            authority,
            data,
            access,
            images,
            shared,
        } = &self.paths;
        let (secret, certificate, key) = (path(secret)?, path(certificate)?, path(key)?);
        let (authority, data) = (path(authority)?, path(data)?);
        let (access, images) = (path(access)?, path(images)?);
        let Self { id, .. } = self;
        let (carry, cluster) = (quoted(self.carry), quoted(self.cluster));
        let raft_carry = quoted(self.raft_carry);
        let mode = if self.is_iroh_only { "iroh" } else { "dual" };
        let relays = self.relays(shared)?;
        let mut text = format!(
            r#"mode = "{mode}"              # transports to serve: "grpc", "iroh" or "dual"
reflection = true

[iroh]
bind = "{bind}"
secret_key_file = {secret}
{relays}

[grpc]
listen = "{listen}"

[grpc.tls]
certificate_file = {certificate}
key_file = {key}
client_authorities_file = {authority}

[migration]                # reloaded on SIGHUP
carry = {carry:<18} # "grpc", "iroh" or "both"; use [migration.services."blixard.vm.v1.VmService"] for a single service

[node]
id = {id}
data = {data}
access = {access}
metrics = "{metrics}"

[raft]
cluster = {cluster}
carry = {raft_carry:<18} # transport for calls to other members: "grpc", "iroh" or "dual"; reloaded on SIGHUP
"#
        );
        if let Some(timeout) = self.election_timeout {
            writeln!(text, "election_timeout_ms = {}", timeout.as_millis())?;
        }
        write!(
            text,
            "\n[vm]\nimages = {images}\n\n[images]\nshared = {images}\n"
        )?;
        for member in self.members {
            let (id, key) = (member.id, quoted(&member.key));
            write!(text, "\n[[members]]\nid = {id}\nkey = {key}\n")?;
            for (name, value) in [("iroh", &member.iroh), ("grpc", &member.grpc)] {
                if !value.is_empty() {
                    writeln!(text, "{name} = {}", quoted(value))?;
                }
            }
        }
        Ok(text)
    }

    /// Returns the lines about relays. Their files are in `folder`.
    fn relays(&self, folder: &Path) -> Result<String, Failure> {
        let Relays {
            urls,
            authority,
            token,
        } = self.relays;
        if urls.is_empty() {
            return Ok(r#"relays = "none"            # for nodes behind NAT: a list of the URLs of own relays, or "n0""#.to_owned());
        }
        let urls: Vec<_> = urls.iter().map(|url| quoted(url.as_str())).collect();
        let mut text = format!("relays = [{}]", urls.join(", "));
        for (key, name, content) in [
            ("relay_ca_file", relays::AUTHORITY_FILE, authority),
            ("relay_token_file", relays::TOKEN_FILE, token),
        ] {
            if content.is_some() {
                write!(text, "\n{key} = {}", path(&folder.join(name))?)?;
            }
        }
        Ok(text)
    }
}

/// Returns a path as a text of TOML, which must be valid UTF-8.
fn path(path: &Path) -> Result<String, Failure> {
    let text = path.to_str().map(quoted);
    let refused = || {
        format!(
            "{}: the path is not valid UTF-8: choose another folder",
            path.display()
        )
    };
    Ok(text.ok_or_else(refused)?)
}
