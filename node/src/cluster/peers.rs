//! Converts between the records of the [`Admission`], the replicated membership and the messages of the cluster service.

use std::collections::BTreeMap;

use blixard_raft_transport::openraft::{MemberInfo, MemberStanding};
use blixard_rpc::{Result, Status, transport::iroh::EndpointId};
use blixard_services::{
    auth::Role,
    cluster::{
        Client, ListResponse, Member, MemberReachability, MemberStatus, NewMember, PeerRole,
    },
    status::{ClusterResponse, Reachability},
};

use super::admission::{Admission, Record};
use crate::config::MemberSettings;

/// Returns the members and clients of the cluster.
#[must_use]
pub(crate) fn response(
    admission: &Admission,
    members: &[MemberSettings],
    standings: &BTreeMap<u64, MemberStanding>,
    status: &ClusterResponse,
) -> ListResponse {
    let mut listed = Vec::new();
    for (id, standing) in standings {
        let known = members.iter().find(|it| it.id == *id);
        let known = known.map(MemberSettings::info);
        let info = known.as_ref().unwrap_or(&standing.info);
        let reachable = status.members.iter().find(|it| it.id == *id);
        listed.push(Member {
            status: match standing.is_voter {
                _ if status.leader == Some(*id) => MemberStatus::Leader,
                true => MemberStatus::Voter,
                false => MemberStatus::Learner,
            },
            reachable: match reachable.map(|it| it.reachable) {
                Some(Reachability::Reachable) => MemberReachability::Reachable,
                Some(Reachability::Suspect) => MemberReachability::Suspect,
                Some(Reachability::Unreachable) => MemberReachability::Unreachable,
                _ => MemberReachability::Unspecified,
            },
            tls: field(&standing.info, "tls"),
            store: field(&standing.info, "store"),
            ..member(*id, info)
        });
    }
    for peer in admission.peers() {
        if let Some(id) = peer.id()
            && !listed.iter().any(|it| it.id == id && peer.has_key(&it.key))
        {
            listed.push(Member {
                status: MemberStatus::Joined,
                ..member(id, &info(peer))
            });
        }
    }
    listed.sort_by_key(|it| it.id);
    let clients = admission.peers().filter(|it| it.role() != Some(Role::Node));
    let clients = clients.map(|it| Client {
        name: it.name().to_owned(),
        role: it.role().map_or_else(PeerRole::default, role),
        key: it.key().to_owned(),
    });
    ListResponse {
        leader: status.leader,
        members: listed,
        clients: clients.collect(),
    }
}

pub(crate) fn member(id: u64, info: &MemberInfo) -> Member {
    Member {
        id,
        key: field(info, "key"),
        iroh: field(info, "iroh"),
        grpc: field(info, "grpc"),
        tls: field(info, "tls"),
        ..Member::default()
    }
}

fn field(info: &MemberInfo, name: &str) -> String {
    info.field(name).unwrap_or_default().to_owned()
}

/// Returns the information about a member that another member has described.
#[must_use]
pub(crate) fn member_info(member: &Member) -> MemberInfo {
    let node = Record::new(&member.key).with("iroh", &member.iroh);
    info(&node.with("grpc", &member.grpc).with("tls", &member.tls))
}

/// Returns the information about a node for the replicated membership.
#[must_use]
pub(crate) fn info(node: &Record) -> MemberInfo {
    let fields = ["key", "iroh", "grpc", "tls"].map(|name| (name, node.get(name)));
    let address = node.get("iroh").or_else(|| node.get("grpc"));
    let info = MemberInfo::new(address.unwrap_or_default());
    fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .fold(info, |info, (name, value)| info.with_field(name, value))
}

/// Describes a node from a configuration file for the operation `Add`.
#[must_use]
pub(crate) fn described(node: &MemberSettings) -> NewMember {
    NewMember {
        id: node.id,
        key: node.key.to_string(),
        iroh: node.iroh.map_or_else(String::new, |it| it.to_string()),
        grpc: node.grpc.clone().unwrap_or_default(),
        ..NewMember::default()
    }
}

/// Returns the record of a node that an administrator has described.
///
/// # Errors
///
/// Returns `INVALID_ARGUMENT` with the name of the invalid field.
pub(crate) fn node(new: &NewMember) -> Result<Record> {
    check_key("key", &new.key)?;
    check_addresses(&new.iroh, &new.grpc)?;
    if !new.tls.is_empty() && !is_key(&new.tls) {
        return Err(Status::invalid_argument(format!(
            "tls = {:?}: allowed is the SHA-256 hash of a public key, in 64 hexadecimal digits",
            new.tls
        )));
    }
    Ok(Record::new(&new.key)
        .with("id", new.id)
        .with("name", format!("node-{}", new.id))
        .with("role", Role::Node)
        .with("iroh", &new.iroh)
        .with("grpc", &new.grpc)
        .with("tls", new.tls.to_lowercase()))
}

/// Checks the addresses of a new node. It needs at least one.
///
/// # Errors
///
/// Returns `INVALID_ARGUMENT` with the name of the invalid field.
pub(crate) fn check_addresses(iroh: &str, grpc: &str) -> Result<()> {
    if !iroh.is_empty() && iroh.parse::<std::net::SocketAddr>().is_err() {
        return Err(Status::invalid_argument(format!(
            "iroh = {iroh:?}: allowed is an IP address with a port, such as 10.0.0.4:7000"
        )));
    }
    if !grpc.is_empty() && !grpc.starts_with("https://") {
        return Err(Status::invalid_argument(format!(
            "grpc = {grpc:?}: allowed is a URL such as https://node-4:50051"
        )));
    }
    if iroh.is_empty() && grpc.is_empty() {
        return Err(Status::invalid_argument(
            "the node has no address: set iroh, grpc or both",
        ));
    }
    Ok(())
}

/// Checks the Ed25519 public key of a peer.
///
/// # Errors
///
/// Returns `INVALID_ARGUMENT` with the name of the field.
pub(crate) fn check_key(field: &str, key: &str) -> Result<()> {
    if is_key(key) && key.parse::<EndpointId>().is_ok() {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "{field} = {key:?}: allowed is an Ed25519 public key in 64 hexadecimal digits"
    )))
}

/// Returns whether the text has the form of a key in an access file: 64 hexadecimal digits, for some keys after `sha256:`.
#[must_use]
pub(crate) fn is_key(text: &str) -> bool {
    let text = text.strip_prefix("sha256:").unwrap_or(text);
    text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Returns the role of a peer for the messages of the cluster service.
#[must_use]
pub(crate) const fn role(role: Role) -> PeerRole {
    match role {
        Role::Viewer => PeerRole::Viewer,
        Role::Operator => PeerRole::Operator,
        Role::Admin => PeerRole::Admin,
        Role::Node => PeerRole::Node,
    }
}

/// Returns the role that a message contains.
///
/// # Errors
///
/// Returns `INVALID_ARGUMENT` if the role is missing or unknown.
pub(crate) fn role_of(role: PeerRole) -> Result<Role> {
    match role {
        PeerRole::Viewer => Ok(Role::Viewer),
        PeerRole::Operator => Ok(Role::Operator),
        PeerRole::Admin => Ok(Role::Admin),
        PeerRole::Node => Ok(Role::Node),
        PeerRole::Unspecified | PeerRole::Other(_) => Err(Status::invalid_argument(
            "role: allowed are node, viewer, operator and admin",
        )),
    }
}

/// Returns the error for an id that belongs to another node.
#[must_use]
pub(crate) fn in_use(id: u64) -> Status {
    Status::already_exists(format!(
        "the id {id} belongs to another node: choose another id, or replace the lost node with a token that was created with `--replace`"
    ))
}
