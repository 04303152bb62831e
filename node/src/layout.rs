//! Files of a cluster: one folder with the shared files, and in it one folder for the keys and data of each member.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_rpc::{
    internal::small_file,
    transport::iroh::{EndpointAddr, EndpointId, IrohPeer, SecretKey},
};
use blixard_services::private_files::create_folder;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

/// Files and members of a cluster.
#[derive(Clone, Debug)]
pub struct Layout {
    folder: PathBuf,
    /// URLs of the members that are reached over gRPC by a host name.
    urls: BTreeMap<u64, String>,
    /// Members, sorted by id.
    pub members: Vec<Member>,
}

/// Public information about a member.
#[derive(Clone, Debug)]
pub struct Member {
    /// Id of the member.
    pub id: u64,
    /// Public key of the member, which identifies it over iroh.
    pub key: EndpointId,
    /// Address of the member for iroh. The port is 0 if the address is not known.
    pub iroh: SocketAddr,
    /// Address of the member for gRPC. The port is 0 if only its host name is known: see [`Layout::url`].
    pub grpc: SocketAddr,
}

impl Member {
    /// Returns the iroh address of the member.
    #[must_use]
    pub fn peer(&self) -> IrohPeer {
        let peer = EndpointAddr::new(self.key);
        if self.iroh.port() == 0 {
            return peer.into();
        }
        peer.with_ip_addr(self.iroh).into()
    }

    /// Returns the name in the member's certificate, which identifies the member over gRPC.
    #[must_use]
    pub fn name(&self) -> String {
        name(self.id)
    }
}

impl Layout {
    /// Creates keys, certificates and ports for a number of members on the loopback interface.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder cannot be written.
    pub fn create(folder: &Path, members: u64) -> io::Result<Self> {
        Self::create_at(folder, &free_addresses(members)?)
    }

    /// Creates keys and certificates for members with these addresses. Each pair contains the address for iroh and
    /// the address for gRPC.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder cannot be written.
    pub fn create_at(folder: &Path, addresses: &[(SocketAddr, SocketAddr)]) -> io::Result<Self> {
        create_folder(folder)?;
        let mut params = CertificateParams::new(Vec::new()).map_err(io::Error::other)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let authority = CertifiedIssuer::self_signed(params, key).map_err(io::Error::other)?;
        write_private(&folder.join("authority.pem"), &authority.pem())?;
        let mut members = Vec::new();
        for (id, &(iroh, grpc)) in (1..).zip(addresses) {
            let names = vec![name(id), grpc.ip().to_string()];
            let key = identity(&folder.join(id.to_string()), names, &authority)?;
            members.push(Member {
                id,
                key,
                iroh,
                grpc,
            });
        }
        identity(&folder.join(CLIENT), vec![CLIENT.to_owned()], &authority)?;
        Self::write(folder, &members, &BTreeMap::new())
    }

    /// Writes the public information about members whose keys and certificates exist already. `urls` contains the URLs of members that are
    /// reached over gRPC by a host name.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder cannot be written.
    pub fn write(
        folder: &Path,
        members: &[Member],
        urls: &BTreeMap<u64, String>,
    ) -> io::Result<Self> {
        let mut lines = String::new();
        for member in members {
            let Member {
                id,
                key,
                iroh,
                grpc,
            } = member;
            lines += &format!("{id} {key} {iroh} {grpc}");
            if let Some(url) = urls.get(id) {
                lines += &format!(" {url}");
            }
            lines.push('\n');
        }
        write_private(&folder.join("members"), &lines)?;
        Self::open(folder)
    }

    /// Opens a cluster that was created by [`create`](Self::create).
    ///
    /// # Errors
    ///
    /// Returns an error if the folder does not contain a cluster.
    pub fn open(folder: &Path) -> io::Result<Self> {
        let text = small_file::read_to_string(folder.join("members")).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("there is no cluster in {}: {error}", folder.display()),
            )
        })?;
        let mut urls = BTreeMap::new();
        let mut parse = |line: &str| {
            let mut words = line.split_whitespace();
            let member = Member {
                id: words.next()?.parse().ok()?,
                key: words.next()?.parse().ok()?,
                iroh: words.next()?.parse().ok()?,
                grpc: words.next()?.parse().ok()?,
            };
            urls.extend(words.next().map(|url| (member.id, url.to_owned())));
            Some(member)
        };
        let lines = text.lines().filter(|it| !it.trim().is_empty());
        let members = lines.map(|line| parse(line).ok_or_else(|| io::Error::other(format!(
            "the file `members` has the line {:?}: expected are an id, a key and two addresses with ports",
            String::from_iter(line.chars().take(200))
        ))));
        let members = members.collect::<io::Result<_>>()?;
        Ok(Self {
            folder: folder.to_owned(),
            urls,
            members,
        })
    }

    /// Returns the keys of a folder with other members than its file lists.
    pub(crate) fn with_members(
        folder: &Path,
        (members, urls): (Vec<Member>, BTreeMap<u64, String>),
    ) -> Self {
        Self {
            folder: folder.to_owned(),
            urls,
            members,
        }
    }

    /// Returns the folder of the cluster.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the public information about a member.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no member with this id.
    pub fn member(&self, id: u64) -> io::Result<&Member> {
        self.members
            .iter()
            .find(|member| member.id == id)
            .ok_or_else(|| io::Error::other(format!("there is no member {id}")))
    }

    /// Returns the URL of a member for gRPC, such as `https://node-2.example.org:7400`.
    #[must_use]
    pub fn url(&self, member: &Member) -> String {
        let url = self.urls.get(&member.id).cloned();
        url.unwrap_or_else(|| format!("https://{}", member.grpc))
    }

    /// Returns the folder with the keys and data of a member.
    #[must_use]
    pub fn own(&self, id: u64) -> PathBuf {
        self.folder.join(id.to_string())
    }

    /// Returns the secret key of a member.
    ///
    /// # Errors
    ///
    /// Returns an error if the key cannot be read.
    pub fn secret(&self, id: u64) -> io::Result<SecretKey> {
        self.secret_of(&id.to_string())
    }

    /// Returns the secret key of the administrator.
    ///
    /// # Errors
    ///
    /// Returns an error if the key cannot be read.
    pub fn client_secret(&self) -> io::Result<SecretKey> {
        self.secret_of(CLIENT)
    }

    /// Returns the files that a member needs for TLS: the certificate of the authority, its own certificate, and its
    /// key.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be read.
    pub fn certificates(&self, id: u64) -> io::Result<[Vec<u8>; 3]> {
        self.certificates_of(&id.to_string())
    }

    /// Returns the same files for the administrator.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be read.
    pub fn client_certificates(&self) -> io::Result<[Vec<u8>; 3]> {
        self.certificates_of(CLIENT)
    }

    fn secret_of(&self, who: &str) -> io::Result<SecretKey> {
        let text = small_file::read_to_string(self.folder.join(who).join("secret"))?;
        text.parse().map_err(io::Error::other)
    }

    fn certificates_of(&self, who: &str) -> io::Result<[Vec<u8>; 3]> {
        Ok([
            small_file::read(self.folder.join("authority.pem"))?,
            small_file::read(self.folder.join(who).join("certificate.pem"))?,
            small_file::read(self.folder.join(who).join("key.pem"))?,
        ])
    }
}

/// Binds a TCP port that a node will use later. For port 0, it leaves a closed connection on the chosen
/// port, which Linux then gives for a minute only to programs that name it.
pub(crate) fn reserve(ip: impl Into<IpAddr>, port: u16) -> io::Result<TcpListener> {
    let listener = TcpListener::bind((ip.into(), port))?;
    if port == 0
        && let Ok(_client) =
            TcpStream::connect_timeout(&listener.local_addr()?, Duration::from_millis(100))
    {
        // The side that closes first keeps its port.
        drop(listener.accept());
    }
    Ok(listener)
}

/// Returns free addresses on the loopback interface for a number of members: one for iroh and one for gRPC.
///
/// # Errors
///
/// Returns an error if no port is free.
pub(crate) fn free_addresses(members: u64) -> io::Result<Vec<(SocketAddr, SocketAddr)>> {
    // Keep all sockets open until every port is chosen, so that the ports are different.
    let mut held = Vec::new();
    let mut addresses = Vec::new();
    for _ in 0..members {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        let tcp = reserve(Ipv4Addr::LOCALHOST, 0)?;
        addresses.push((udp.local_addr()?, tcp.local_addr()?));
        held.push((udp, tcp));
    }
    Ok(addresses)
}

/// Creates a key and a certificate for it, in a folder that only the current user can read.
fn identity(
    folder: &Path,
    names: Vec<String>,
    authority: &CertifiedIssuer<'_, KeyPair>,
) -> io::Result<EndpointId> {
    create_folder(folder)?;
    let secret = SecretKey::generate();
    write_private(&folder.join("secret"), &hex::encode(secret.to_bytes()))?;
    let common = names.first().cloned().unwrap_or_default();
    let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, common);
    // The member uses the same key for both transports.
    let key = key_pair(&secret).map_err(io::Error::other)?;
    let certificate = params
        .signed_by(&key, authority)
        .map_err(io::Error::other)?;
    write_private(&folder.join("certificate.pem"), &certificate.pem())?;
    write_private(&folder.join("key.pem"), &key.serialize_pem())?;
    Ok(secret.public())
}

/// Writes a file that only its owner can read. The permissions are set before the first byte is written.
///
/// # Errors
///
/// Returns an error if the file cannot be written.
pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut options = fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(text.as_bytes())
}

/// Name of the administrator.
const CLIENT: &str = "client";

/// Converts the secret key to PKCS #8, as defined in [RFC 8410](https://www.rfc-editor.org/rfc/rfc8410#section-7).
fn key_pair(secret: &SecretKey) -> Result<KeyPair, rcgen::Error> {
    const BEFORE: [u8; 16] = [
        0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20,
    ];
    let der = [&BEFORE[..], &secret.to_bytes()].concat();
    KeyPair::from_pkcs8_der_and_sign_algo(&der.into(), &rcgen::PKCS_ED25519)
}

fn name(id: u64) -> String {
    format!("node-{id}")
}
