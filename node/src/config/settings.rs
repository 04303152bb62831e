//! [`NodeConfig`]: the configuration file of a node. [`ServerConfig`] describes the settings of the transports.

use std::{
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroU16,
    path::{Path, PathBuf},
};

use blixard_raft_transport::{Member, openraft::MemberInfo};
use blixard_rpc::{
    Result,
    internal::small_file,
    runner::{self, MigrationStrategy, Mode, ServerConfig, Transport},
    transport::{
        grpc::GrpcPeer,
        iroh::{EndpointAddr, EndpointId, IrohPeer, SecretKey},
    },
};
use blixard_services::{image::Provider, trash::KEPT_FOR};
use serde::{Deserialize, de::IgnoredAny};

use super::{
    file::ConfigFile, log::LogSettings, provider::ProviderSettings, rebinding::PageSettings,
};
use crate::Failure;

/// Settings of a node.
#[derive(Debug)]
pub struct NodeConfig {
    /// Settings of the transports, and which transport carries which service.
    pub server: ServerConfig,
    /// Settings of the node itself.
    pub node: NodeSettings,
    /// Members of the cluster, including this node.
    pub members: Vec<MemberSettings>,
    /// Settings of the communication between members.
    pub(crate) raft: RaftSettings,
    /// Settings of the machine service. If missing, the node does not run machines.
    pub(crate) vm: Option<VmSettings>,
    /// Settings of the image service. If missing, the node does not offer images.
    pub(crate) images: Option<ImageSettings>,
}

/// Settings of a node itself.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSettings {
    /// Id of the node.
    pub id: u64,
    /// Folder for all data of the node.
    pub data: PathBuf,
    /// File with the roles of the peers. It is read again on SIGHUP.
    pub access: PathBuf,
    /// Address for `/metrics` and the status page, over plain HTTP. Only Prometheus and operators should be able to reach this address.
    pub metrics: Option<SocketAddr>,
    /// Minimum free disk space in bytes. With less free space, the node is degraded. The default is 1 GiB.
    #[serde(default = "low_disk_bytes")]
    pub low_disk_bytes: u64,
    /// Number of days for which the trash keeps an item. The default is 7.
    #[serde(default = "trash_days")]
    pub trash_days: NonZeroU16,
}

/// Member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberSettings {
    /// Id of the member.
    pub id: u64,
    /// Public key of the member. The member proves it over iroh, and by its certificate over gRPC.
    pub key: EndpointId,
    /// Address of the member for iroh.
    pub iroh: Option<SocketAddr>,
    /// URL of the member for gRPC, such as `https://node-2:50051`.
    pub grpc: Option<String>,
}

/// Settings of the communication between members.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RaftSettings {
    /// Name of the cluster.
    pub cluster: String,
    /// Transport for calls to other members: `grpc`, `iroh` or `dual`. It is read again on SIGHUP.
    pub carry: Carry,
    /// Minimum election timeout in milliseconds. The maximum is twice as long. The default is 150 ms.
    #[serde(default = "election_timeout_ms")]
    pub election_timeout_ms: u64,
}

/// Transport for calls to other members.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Carry {
    /// gRPC with mutual TLS.
    Grpc,
    /// iroh.
    Iroh,
    /// iroh, with gRPC as a fallback.
    #[serde(alias = "both")]
    Dual,
}

impl From<Carry> for Mode {
    fn from(carry: Carry) -> Self {
        match carry {
            Carry::Grpc => Self::Grpc,
            Carry::Iroh => Self::Iroh,
            Carry::Dual => Self::Dual,
        }
    }
}

/// Settings of the machine service.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct VmSettings {
    /// QEMU binary, as a name or a path. The default is `qemu-system-x86_64`.
    #[serde(default = "binary")]
    pub binary: PathBuf,
    /// Folder with the kernels and disks of the machines.
    pub images: PathBuf,
    /// Maximum total memory of running machines. By default, the node keeps one eighth of its memory free for the system, but at most
    /// 1 GiB.
    pub memory_bytes: Option<u64>,
    /// Addresses that the health checks of all machines may reach, in addition to the forwarded ports of their machine.
    #[serde(default)]
    pub health_check_addresses: Vec<SocketAddr>,
    /// Bridges that machines may join.
    #[serde(default)]
    pub bridges: Vec<String>,
    /// Addresses on which forwarded ports may listen, in addition to `127.0.0.1`.
    #[serde(default)]
    pub port_addresses: Vec<Ipv4Addr>,
}

/// Settings of the image service.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImageSettings {
    /// Folder with the files that may be shared.
    pub shared: PathBuf,
    /// Maximum disk space for fetched images, in bytes. The default is 64 GiB.
    #[serde(default = "max_cached_bytes")]
    pub max_cached_bytes: u64,
    /// Nodes from which images may be fetched, in addition to the members.
    #[serde(default)]
    pub providers: Vec<ProviderSettings>,
    /// URLs of relays that callers may name for every provider, in addition to those of this node.
    #[serde(default)]
    pub relays: Vec<String>,
}

/// The file in the form that serde reads. The settings of the transports are ignored here, because `ServerConfig`
/// reads them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    node: NodeSettings,
    #[serde(default)]
    members: Vec<MemberSettings>,
    raft: RaftSettings,
    vm: Option<VmSettings>,
    images: Option<ImageSettings>,
    #[serde(rename = "log")]
    _log: Option<LogSettings>,
    #[serde(rename = "page")]
    _page: Option<PageSettings>,
    #[serde(rename = "mode")]
    _mode: IgnoredAny,
    #[serde(rename = "reflection")]
    _reflection: Option<IgnoredAny>,
    /// Has no effect, because the roles of a node are a rule.
    #[serde(rename = "allow_everyone")]
    _allow_everyone: Option<IgnoredAny>,
    #[serde(rename = "shutdown_grace")]
    _shutdown_grace: Option<IgnoredAny>,
    #[serde(rename = "iroh")]
    _iroh: Option<IgnoredAny>,
    #[serde(rename = "grpc")]
    _grpc: Option<IgnoredAny>,
    #[serde(rename = "migration")]
    _migration: Option<IgnoredAny>,
    #[serde(rename = "dual")]
    _dual: Option<IgnoredAny>,
    #[serde(rename = "limits")]
    _limits: Option<IgnoredAny>,
    #[serde(default)]
    transport: TransportSection,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TransportSection {
    pinned: bool,
}

impl ConfigFile {
    /// Returns whether the transports in the file override those that the cluster has chosen.
    pub(crate) fn is_pinned(&self) -> Result<bool, String> {
        self.parse::<File>().map(|it| it.transport.pinned)
    }
}

impl NodeConfig {
    /// Loads a configuration file. Environment variables such as `BLIXARD_NODE_GRPC__LISTEN` override the settings of
    /// the transports.
    ///
    /// # Errors
    ///
    /// Returns the mistakes in the file, with their positions.
    pub fn load(file: &Path) -> Result<Self, Failure> {
        let own: File = ConfigFile::read(file)?.parse()?;
        let mut server = ServerConfig::load(Some(file), "BLIXARD_NODE", &OWN)?;
        server.migration = over_both(server.migration, CLUSTER);
        let name = file.display();
        if own.images.is_some() {
            server.migration = over_both(server.migration, IMAGES);
        }
        let config = Self {
            server,
            node: own.node,
            members: own.members,
            raft: own.raft,
            vm: own.vm,
            images: own.images,
        };
        config.check().map_err(|why| format!("{name}: {why}"))?;
        Ok(config)
    }

    fn check(&self) -> Result<(), String> {
        let carry = self.carry();
        for transport in Transport::ALL.into_iter().filter(|it| carry.serves(*it)) {
            if let Some(member) = self.members.iter().find(|it| !it.has(transport)) {
                return Err(format!(
                    "members: {} has no address for {transport}, by which raft.carry = {:?} calls it",
                    member.id,
                    carry.name()
                ));
            }
        }
        if !self.members.iter().any(|it| it.id == self.node.id) {
            return Err(format!(
                "node.id = {}: no member has this id; add the node itself to the members",
                self.node.id
            ));
        }
        if self.images.is_some() && !self.server.mode.serves(Transport::Iroh) {
            return Err(format!(
                "images: they are transferred over iroh, which mode = {:?} does not serve; remove the section, or set the mode to \"dual\" or \"iroh\"",
                self.server.mode.name()
            ));
        }
        let images = self.server.migration.of(IMAGES);
        if self.images.is_some() && !images.on(Transport::Iroh) {
            return Err(format!(
                "migration.services.{IMAGES:?}.carry = {:?}: nodes ask each other for images over iroh; remove the setting, or set it to \"both\" or \"iroh\"",
                images.name()
            ));
        }
        let has_tls = self
            .server
            .tls()
            .is_some_and(|tls| tls.client_authorities_file.is_some());
        if carry.serves(Transport::Grpc) && !has_tls {
            return Err(format!(
                "grpc.tls.client_authorities_file: it is needed and not there; with raft.carry = {:?} members prove their identity by certificates",
                carry.name()
            ));
        }
        Ok(())
    }

    /// Checks that the node has the stored key by which the other members know it.
    pub(crate) fn check_key(&self) -> Result<(), String> {
        if !self.needs_iroh() {
            return Ok(());
        }
        let path = self.server.secret_key_file().ok_or(
        "iroh.secret_key_file is missing: the node would get a new key at each start, which the other members refuse",
    )?;
        let secret = small_file::read(path).map_err(|error| {
            format!(
                "iroh.secret_key_file: {} cannot be read: {error}",
                path.display()
            )
        })?;
        let key = String::from_utf8_lossy(&secret).trim().parse::<SecretKey>();
        if key.is_ok_and(|key| self.own_member().is_some_and(|me| me.key != key.public())) {
            return Err(format!(
                "node.id = {}: this member has another key than {}; correct the id or the path",
                self.node.id,
                path.display()
            ));
        }
        Ok(())
    }

    /// Returns the folder with the key of the cluster's authority, which is beside its certificate.
    #[must_use]
    pub fn authority_folder(&self) -> PathBuf {
        let tls = self.server.tls();
        let certificate = tls.and_then(|it| it.client_authorities_file.as_ref());
        let folder = certificate.and_then(|it| it.parent());
        folder.unwrap_or(&self.node.data).to_owned()
    }

    /// Returns the entry of this node in `[[members]]`.
    pub(crate) fn own_member(&self) -> Option<&MemberSettings> {
        self.members.iter().find(|it| it.id == self.node.id)
    }

    /// Returns the file with the secret key of the node.
    pub(crate) fn key_file(&self) -> Option<&Path> {
        let tls = self.server.tls().map(|tls| tls.key_file.as_path());
        self.server
            .secret_key_file()
            .or(tls)
            .filter(|key| key.exists())
    }

    /// After a command of root, gives the data folder to the user who can read the key of the node.
    pub(crate) fn own_data(&self) -> std::io::Result<()> {
        self.key_file().map_or(Ok(()), |key| {
            crate::durable::own_like(&self.node.data.canonicalize()?, key)
        })
    }

    /// Returns the transport for calls to other members.
    #[must_use]
    pub fn carry(&self) -> Mode {
        self.raft.carry.into()
    }

    /// Returns whether the node needs an iroh endpoint, for serving or for calling.
    #[must_use]
    pub fn needs_iroh(&self) -> bool {
        self.server.mode.serves(Transport::Iroh) || self.carry().serves(Transport::Iroh)
    }
}

impl MemberSettings {
    /// Returns the settings that the replicated membership contains for a member, if it contains the member's key.
    #[must_use]
    pub fn of(id: u64, info: &MemberInfo) -> Option<Self> {
        Some(Self {
            id,
            key: info.field("key")?.parse().ok()?,
            iroh: info.field("iroh").and_then(|it| it.parse().ok()),
            grpc: info.field("grpc").map(str::to_owned),
        })
    }

    /// Returns the information about the member for the replicated membership.
    #[must_use]
    pub fn info(&self) -> MemberInfo {
        let iroh = self.iroh.map(|it| it.to_string());
        let address = iroh.clone().or_else(|| self.grpc.clone());
        let mut info =
            MemberInfo::new(address.unwrap_or_default()).with_field("key", self.key.to_string());
        for (name, value) in [("iroh", iroh), ("grpc", self.grpc.clone())] {
            if let Some(value) = value {
                info = info.with_field(name, value);
            }
        }
        info
    }

    const fn has(&self, transport: Transport) -> bool {
        match transport {
            Transport::Iroh => self.iroh.is_some(),
            Transport::Grpc => self.grpc.is_some(),
        }
    }

    /// Returns the iroh address of the member, if it has one.
    #[must_use]
    pub fn iroh_peer(&self) -> Option<IrohPeer> {
        let address = self.iroh?;
        Some(EndpointAddr::new(self.key).with_ip_addr(address).into())
    }

    /// Returns the member as a node from which images may be fetched.
    #[must_use]
    pub fn provider(&self) -> Provider {
        Provider {
            key: self.key.to_string(),
            addresses: self.iroh.iter().map(ToString::to_string).collect(),
            ..Provider::default()
        }
    }

    /// Returns the gRPC address of the member, if it has one. The server must prove the key of the member, because several
    /// nodes can have certificates for the same name.
    ///
    /// # Errors
    ///
    /// Returns an error if the address is invalid.
    pub fn grpc_peer(&self) -> Result<Option<GrpcPeer>> {
        let Some(address) = &self.grpc else {
            return Ok(None);
        };
        let peer: GrpcPeer = address.parse()?;
        Ok(Some(peer.key(*self.key.as_bytes())))
    }

    /// Returns the member in the form that the Raft transport needs.
    ///
    /// # Errors
    ///
    /// Returns an error if an address is invalid.
    pub fn member(&self) -> Result<Member> {
        let mut member = Member::new(self.id).key(*self.key.as_bytes());
        if let Some(peer) = self.iroh_peer() {
            member = member.iroh(peer);
        }
        if let Some(peer) = self.grpc_peer()? {
            member = member.grpc(peer);
        }
        Ok(member)
    }
}

/// Serves a service over both transports, unless the file configures it. Clients use either transport. Other nodes fetch images over iroh,
/// and the holders of join tokens connect over iroh.
pub(crate) fn over_both(migration: MigrationStrategy, service: &str) -> MigrationStrategy {
    if migration.services().any(|(name, _)| name == service) {
        return migration;
    }
    let prefer = migration.default_carry().prefer();
    migration.service(service, runner::Carry::Both(prefer))
}

const CLUSTER: &str = "blixard.cluster.v1.ClusterService";
const IMAGES: &str = "blixard.image.v1.ImageService";

/// Sections of the file that `ServerConfig` does not read.
const OWN: [&str; 8] = [
    "transport",
    "log",
    "page",
    "node",
    "members",
    "raft",
    "vm",
    "images",
];

fn binary() -> PathBuf {
    "qemu-system-x86_64".into()
}

const fn max_cached_bytes() -> u64 {
    64 << 30
}

const fn trash_days() -> NonZeroU16 {
    const DAYS: NonZeroU16 = NonZeroU16::new((KEPT_FOR.as_secs() / 86_400) as u16).unwrap();
    DAYS
}

const fn low_disk_bytes() -> u64 {
    1 << 30
}

/// The default of commit `aaa05ce`, whose files have no such setting. All members need the same
/// value, so it must not change during an upgrade.
const fn election_timeout_ms() -> u64 {
    150
}
