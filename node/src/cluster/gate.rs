//! [`Gate`]: the layer that checks calls against the roles in the access file and those that the cluster has assigned. It lets the holders
//! of join tokens call `Join`, and nothing else.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

use blixard_rpc::{
    Dispatch, Layer, Peer, Result, Status,
    call::{KeyId, Request, Response, Standing},
    internal::small_file,
    message,
    status::OneLine,
};
use blixard_services::auth::{Access, Guarded, Peers, Policy, Role};
use serde::Deserialize;
use toml::Value;

use super::{
    admission::{Admission, ISSUER, Record, USED},
    token::hex,
};
use crate::{Failure, quoted::quoted};

/// Layer that checks calls, like [`Access`], with the roles from two sources:
///
/// - the access file of this node;
/// - the [`Admission`] of the cluster. A peer that the cluster has removed has no role, even if the file lists it. For all other peers, the
///   file takes precedence.
///
/// A caller with the key of a join token may call `Join`. It counts as a guest in the limits of the server. All other unknown callers are
/// denied and disconnected, so that an invalid token costs the server no more than any unknown caller.
#[derive(Clone, Debug)]
pub(crate) struct Gate(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    access: Access,
    roles: Mutex<Sources>,
    /// Keys that may call `Join`.
    tokens: RwLock<BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct Sources {
    /// Last valid content of the access file.
    file: String,
    admission: Admission,
    /// Nodes that only another member has named, by their keys.
    introduced: BTreeMap<String, Record>,
    /// Key of an introduced node that the cluster has added again, after a removal in `admission`.
    returned: Option<String>,
    /// Roles that result from the other fields.
    peers: Peers,
}

impl Gate {
    /// Creates the layer with the roles in this file.
    ///
    /// # Errors
    ///
    /// Returns the mistakes in the file.
    pub(crate) fn open(file: &Path, policy: Policy) -> Result<Self, Failure> {
        let (text, peers) = read(file)?;
        Ok(Self(Arc::new(Inner {
            access: Access::new(peers.clone(), policy),
            roles: Mutex::new(Sources {
                file: text,
                peers,
                ..Sources::default()
            }),
            tokens: RwLock::default(),
        })))
    }

    /// Returns the roles for operations that are not calls.
    #[must_use]
    pub(crate) fn access(&self) -> &Access {
        &self.0.access
    }

    /// Reads the access file.
    ///
    /// # Errors
    ///
    /// Returns the mistakes in the file.
    pub(crate) fn check(file: &Path) -> Result<String, Failure> {
        read(file).map(|(text, _)| text)
    }

    /// Applies the content of the access file, which [`check`](Self::check) has returned.
    ///
    /// # Errors
    ///
    /// Returns an error if no peer would have a role. The previous roles stay valid.
    pub(crate) fn set_file(&self, text: String) -> Result<(), Failure> {
        self.change(|roles| roles.file = text)
    }

    /// Applies the admission of the cluster.
    ///
    /// # Errors
    ///
    /// Returns an error if no peer would have a role. The previous roles stay valid.
    pub(crate) fn set_admission(&self, admission: Admission) -> Result<(), Failure> {
        self.change(|roles| roles.admission = admission)
    }

    /// Gives a node its role before the admission of the cluster does. The node has the role until [`retain`](Self::retain) removes it.
    ///
    /// # Errors
    ///
    /// Returns an error if the roles are not valid.
    pub(crate) fn introduce(&self, id: u64, key: &str) -> Result<()> {
        let node = Record::new(key).with("name", format!("node-{id}"));
        let node = node.with("role", Role::Node).with("id", id);
        self.change(|roles| {
            roles.introduced.insert(key.to_lowercase(), node);
        })
        .map_err(|error| Status::internal(error.to_string()))
    }

    /// Returns the keys that the cluster has removed, as far as this node knows.
    pub(super) fn removed_keys(&self) -> BTreeSet<String> {
        self.sources()
            .admission
            .removed()
            .map(|it| it.key().to_owned())
            .collect()
    }

    /// Same as [`introduce`](Self::introduce), for a node whose removal the cluster has taken back.
    pub(super) fn readmit(&self, id: u64, key: &str) -> Result<()> {
        self.sources().returned = Some(key.to_lowercase());
        self.introduce(id, key)
    }

    /// Returns whether nodes have a role only because of [`introduce`](Self::introduce).
    #[must_use]
    pub(crate) fn has_introduced(&self) -> bool {
        let roles = self.sources();
        !roles.introduced.is_empty()
    }

    /// Removes the roles that [`introduce`](Self::introduce) has given, except for members of the cluster that have no other role. Returns
    /// the ids of the nodes that are not members. `is_member` receives the id and the key of a node.
    ///
    /// # Errors
    ///
    /// Returns an error if the roles are not valid.
    pub(crate) fn retain(&self, is_member: impl Fn(u64, &str) -> bool) -> Result<Vec<u64>> {
        let mut strangers = Vec::new();
        self.change(|roles| {
            roles.returned = None;
            let Sources {
                admission,
                introduced,
                ..
            } = roles;
            introduced.retain(|key, node| {
                let id = node.id().unwrap_or_default();
                let is_member = is_member(id, key);
                if !is_member {
                    strangers.push(id);
                }
                is_member && admission.peer(key).is_none()
            });
        })
        .map_err(|error| Status::internal(error.to_string()))?;
        Ok(strangers)
    }

    fn sources(&self) -> MutexGuard<'_, Sources> {
        self.0.roles.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Sources)) -> Result<(), Failure> {
        let mut roles = self.sources();
        change(&mut roles);
        roles.peers = Peers::parse(&roles.merged(true)?, "the roles of the cluster")?;
        // The access files of the nodes can differ. A token works on the nodes on which its issuer
        // could create it now.
        let tokens = roles.admission.tokens().filter(|it| {
            it.get(ISSUER)
                .is_none_or(|it| roles.covers(it, Role::Admin))
        });
        let keys = tokens.flat_map(|it| it.get(USED).into_iter().chain([it.key()]));
        let keys = keys.filter(|it| !roles.admission.is_removed(it));
        *self
            .0
            .tokens
            .write()
            .unwrap_or_else(PoisonError::into_inner) = keys.map(str::to_owned).collect();
        self.0.access.replace(roles.peers.clone());
        Ok(())
    }

    /// Returns the key to which the roles of a caller belong. A certificate can prove two keys.
    pub(crate) fn key_of(&self, peer: &Peer) -> Option<String> {
        let roles = self.sources();
        let key = KeyId::of(peer).min_by_key(|key| roles.peers.of_id(key).is_none());
        key.map(|key| key.to_string())
    }

    /// Returns whether a key has a role.
    pub(crate) fn covers(&self, key: &str, role: Role) -> bool {
        self.sources().covers(key, role)
    }

    /// Returns the keys in the file of roles, except for those that the cluster has removed.
    pub(crate) fn listed(&self) -> Vec<Listed> {
        let sources = self.sources();
        let peers = toml::from_str::<File>(&sources.file)
            .into_iter()
            .flat_map(|it| it.peers);
        let listed = peers.filter_map(|(name, peer)| {
            let key = peer.get("key")?.as_str()?.to_lowercase();
            let roles = peer
                .get("roles")?
                .as_array()?
                .iter()
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect();
            (!sources.admission.is_removed(&key)).then_some(Listed { name, key, roles })
        });
        listed.collect()
    }

    /// Returns the administrators that the access file lists, with their names and keys.
    pub(crate) fn admins_in_file(&self) -> Vec<Record> {
        let admins = self
            .listed()
            .into_iter()
            .filter(|it| self.covers(&it.key, Role::Admin));
        admins
            .map(|it| Record::new(&it.key).with("name", it.name))
            .collect()
    }

    /// Returns the name of a peer for people, or else its key.
    pub(crate) fn name_of(&self, key: &str) -> String {
        let sources = self.sources();
        let roles = key.parse().ok().and_then(|key| sources.peers.of_id(&key));
        roles.map_or(key, |it| &it.name).to_owned()
    }

    /// Logs an action of the peer with this key.
    pub(crate) fn audit(&self, key: Option<&str>, action: &str) {
        let key = key.unwrap_or("unknown");
        let caller = self.name_of(key);
        tracing::info!(
            kind = "audit",
            caller = key,
            "{} {}",
            OneLine(&caller),
            OneLine(&action)
        );
    }

    /// Returns the id that a caller had, if it is a removed node.
    pub(crate) fn removed_node(&self, peer: &Peer) -> Option<u64> {
        let sources = self.sources();
        KeyId::of(peer).find_map(|key| {
            let key = key.to_string();
            sources
                .admission
                .removed()
                .find(|it| it.has_key(&key))?
                .id()
        })
    }

    /// Returns whether a caller may call a method without a role.
    fn is_exempt(&self, peer: &Peer, path: &str) -> bool {
        path == JOIN && self.token(peer).is_some()
            || path == REMOVAL && self.removed_node(peer).is_some()
    }

    /// Returns the access file for a new node. It lacks the clients that have joined, because the
    /// file would still list them after their removal.
    pub(crate) fn file_for_node(&self) -> Result<String, Failure> {
        let roles = self.sources();
        roles.merged(false)
    }

    /// Returns all roles in the format of the access file.
    ///
    /// # Errors
    ///
    /// Returns an error if the access file is invalid.
    #[cfg(test)]
    fn text(&self) -> Result<String, Failure> {
        let roles = self.sources();
        roles.merged(true)
    }

    /// Returns the public key of a caller if it is the key of a token, or has joined with a token.
    #[must_use]
    pub(crate) fn token(&self, peer: &Peer) -> Option<String> {
        let Peer::Key(key) = peer else {
            return None;
        };
        let key = hex(key);
        let tokens = self.0.tokens.read().unwrap_or_else(PoisonError::into_inner);
        tokens.contains(&key).then_some(key)
    }
}

impl Sources {
    fn covers(&self, key: &str, role: Role) -> bool {
        let roles = key.parse().ok().and_then(|key| self.peers.of_id(&key));
        roles.is_some_and(|it| it.covers(role))
    }

    /// Returns the roles from both sources, in the format of the access file.
    fn merged(&self, with_joined_clients: bool) -> Result<String, Failure> {
        let File { mut peers } = toml::from_str(&self.file)?;
        let key = |peer: &toml::Table| {
            let key = peer.get("key").and_then(Value::as_str);
            key.unwrap_or_default().to_lowercase()
        };
        let removed: BTreeSet<&str> = self.admission.removed().map(Record::key).collect();
        peers.retain(|_, peer| !removed.contains(key(peer).as_str()));
        let listed: BTreeSet<String> = peers.values().map(key).collect();
        let introduced = self.introduced.values();
        let introduced = introduced
            .filter(|it| !removed.contains(it.key()) || self.returned.as_deref() == Some(it.key()))
            .filter(|it| self.admission.peer(it.key()).is_none());
        let joined = self
            .admission
            .peers()
            .filter(|it| with_joined_clients || it.role() == Some(Role::Node));
        for peer in joined.chain(introduced) {
            let Some(role) = peer.role().filter(|_| !listed.contains(peer.key())) else {
                continue;
            };
            let mut name = peer.name().to_owned();
            while peers.contains_key(&name) {
                name.push_str(" (joined)");
            }
            let roles = Value::Array(vec![role.name().into()]);
            let fields = [("key", peer.key().into()), ("roles", roles)];
            let fields = fields.map(|(name, value)| (name.to_owned(), value));
            peers.insert(name, fields.into_iter().collect());
        }
        let mut text = String::new();
        for (name, peer) in peers {
            writeln!(text, "[peers.{}]", quoted(&name))?;
            for (field, value) in peer {
                writeln!(text, "{} = {}", quoted(&field), written(&value))?;
            }
        }
        Ok(text)
    }
}

/// A key in a file of roles.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Listed {
    /// Name of its section.
    pub name: String,
    /// The key.
    pub key: String,
    /// Its roles.
    pub roles: Vec<String>,
}

/// The access file. [`Peers`] checks its content.
#[derive(Deserialize)]
struct File {
    peers: BTreeMap<String, toml::Table>,
}

fn read(file: &Path) -> Result<(String, Peers), Failure> {
    let name = file.display().to_string();
    let text = small_file::read_to_string(file)
        .map_err(|error| format!("{name}: it cannot be read: {error}"))?;
    let peers = Peers::parse(&text, &name)?;
    Ok((text, peers))
}

/// Writes a value of the access file, which contains texts and lists of texts.
fn written(value: &Value) -> String {
    match value {
        Value::Array(values) => {
            let values: Vec<String> = values.iter().map(written).collect();
            format!("[{}]", values.join(", "))
        }
        other => quoted(other.as_str().unwrap_or_default()),
    }
}

impl Layer for Gate {
    type Dispatch<D: Dispatch> = Gated<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Gated<D> {
        let inner = Arc::new(inner);
        Gated {
            guarded: self.0.access.layer(Arc::clone(&inner)),
            inner,
            gate: self.clone(),
        }
    }

    fn is_rule(&self) -> bool {
        true
    }

    fn standing(&self, peer: &Peer) -> Option<Standing> {
        let standing = self.0.access.standing(peer);
        let has_token = standing == Some(Standing::Unknown) && self.token(peer).is_some();
        if has_token {
            Some(Standing::Guest)
        } else {
            standing
        }
    }

    fn permits(&self, peer: &Peer, path: &str) -> bool {
        self.0.access.permits(peer, path) || self.is_exempt(peer, path)
    }
}

/// Dispatch that requires a role for each call, except for calls of `Join` with a token and of `Removal`.
#[derive(Clone, Debug)]
pub(crate) struct Gated<D> {
    guarded: Guarded<Arc<D>>,
    inner: Arc<D>,
    gate: Gate,
}

impl<D: Dispatch> Dispatch for Gated<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if self.gate.is_exempt(&request.peer, request.method.path()) {
            return self.inner.dispatch(request).await;
        }
        self.guarded.dispatch(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

const REMOVAL: &str = "/blixard.control.v1.ControlService/Removal";
const JOIN: &str = "/blixard.cluster.v1.ClusterService/Join";

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names and roles of the keys 1 to 4.
    fn roles(file: &str, admission: Admission) -> Vec<Option<(String, Vec<Role>)>> {
        let sources = Sources {
            file: file.to_owned(),
            admission,
            ..Sources::default()
        };
        let peers = Peers::parse(&sources.merged(true).unwrap(), "merged").unwrap();
        let of = |key| peers.of(&[key; 32]).cloned();
        (1..=4)
            .map(|key| of(key).map(|it| (it.name, it.roles)))
            .collect()
    }

    fn key(byte: u8) -> String {
        hex(&[byte; 32])
    }

    #[test]
    fn the_cluster_adds_and_removes_roles_beside_the_file() {
        let file = format!(
            "[peers.'a \"b\" \\']\nkey = '{}'\nroles = ['admin', 'viewer']\n[peers.node-2]\nkey = '{}'\nroles = ['node']",
            key(1),
            key(2).to_uppercase()
        );
        let ada = || Some(("a \"b\" \\".to_owned(), vec![Role::Admin, Role::Viewer]));
        let node = |name: &str| Some((name.to_owned(), vec![Role::Node]));
        let mut admission = Admission::default();
        assert_eq!(
            roles(&file, admission.clone()),
            [ada(), node("node-2"), None, None]
        );

        admission.remove(Record::new(&key(2)).with("id", 2));
        let peer = |of, id| Record::new(&key(of)).with("id", id).with("role", "node");
        admission.set_peer(peer(3, 2).with("name", "node-2"));
        // The file takes precedence over the cluster for a peer that is in both.
        admission.set_peer(peer(1, 7));
        admission.set_peer(peer(4, 8).with("role", "role of a later release"));
        assert_eq!(roles(&file, admission), [ada(), None, node("node-2"), None]);
    }

    #[test]
    fn introduced_nodes_keep_their_role_only_as_members() {
        let key = |byte: u8| format!("{byte:02x}").repeat(32);
        let folder = blixard_harness::folder::Folder::new("gate");
        let file = folder.path().join("roles.toml");
        let admin = format!("[peers.ada]\nkey = '{}'\nroles = ['admin']", key(1));
        std::fs::write(&file, admin).unwrap();
        let gate = Gate::open(&file, Policy::new()).unwrap();
        let known = || {
            let text = gate.text().unwrap();
            [4, 5].map(|it| text.contains(&key(it)))
        };
        gate.introduce(4, &key(4)).unwrap();
        gate.introduce(5, &key(5)).unwrap();
        assert_eq!((known(), gate.has_introduced()), ([true, true], true));
        assert_eq!(gate.retain(|id, _| id == 4).unwrap(), [5]);
        assert_eq!((known(), gate.has_introduced()), ([true, false], true));

        // From now on, the node has its role from the cluster, which can also remove it.
        let mut admission = Admission::default();
        let node = Record::new(&key(4)).with("id", 4);
        admission.set_peer(node.with("role", "node"));
        gate.set_admission(admission).unwrap();
        assert!(gate.retain(|_, _| true).unwrap().is_empty());
        assert_eq!((known(), gate.has_introduced()), ([true, false], false));
        gate.set_admission(Admission::default()).unwrap();
        assert_eq!(known(), [false, false]);
    }
}
