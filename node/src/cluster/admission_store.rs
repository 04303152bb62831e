//! [`AdmissionStore`]: the [`Admission`] in the replicated map, and its changes on the leader.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use blixard_rpc::{Result, Status, status::OneLine};
use blixard_services::{
    auth::Role,
    cluster::{JoinResponse, NewPeer, NodeSettings, TokenRecord, TokenUse},
};
use tokio::{
    sync::{Mutex, Semaphore},
    time::sleep,
};

use super::{
    admission::{Admission, ISSUER, REPLACES, Record, TokenError},
    gate::Gate,
    peers,
    revoked::Revoked,
};
use crate::{
    Failure,
    certificates::authority::{Authority, CLIENT_VALIDITY, NODE_VALIDITY},
    config::{MemberSettings, NodeConfig},
    replica::{
        RESERVED, Replica,
        api::{Found, KvError, Node as _},
    },
};

/// The [`Admission`] in the replicated map. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct AdmissionStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    replica: Arc<Replica>,
    gate: Gate,
    /// Changes are made one after another, because each of them replaces the whole value.
    turn: Semaphore,
    /// Locked from reading a value until it is applied, so that no older value follows a newer one.
    applied: Mutex<Applied>,
    /// Set after a restore, until the replicated value is without the peers of the backup.
    dismissal: std::sync::Mutex<Option<Arc<Dismissal>>>,
}

#[derive(Debug)]
struct Dismissal {
    mark: PathBuf,
    own_key: String,
    removed: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Applied {
    admission: Admission,
    revoked: Option<Revoked>,
}

impl AdmissionStore {
    /// Creates the store. Its changes are applied to the roles of `gate`.
    #[must_use]
    pub(crate) fn new(replica: Arc<Replica>, gate: Gate) -> Self {
        Self(Arc::new(Inner {
            replica,
            gate,
            turn: Semaphore::new(1),
            applied: Mutex::default(),
            dismissal: std::sync::Mutex::default(),
        }))
    }

    /// Creates the store of a node, and applies the stored roles. The node
    /// must not serve before, because its access file may list removed peers.
    pub(crate) async fn open(
        replica: Arc<Replica>,
        gate: Gate,
        config: &NodeConfig,
    ) -> Result<Self, Failure> {
        let (store, mark) = (Self::new(replica, gate), config.node.data.join(DISMISS));
        let revoked = Revoked::open(&config.node.data, config.key_file())?;
        if mark.try_exists()? {
            let own_key = config
                .own_member()
                .map(|it| it.key.to_string())
                .unwrap_or_default();
            *store.dismissal() = Some(Arc::new(Dismissal {
                mark,
                own_key,
                removed: revoked.earlier()?,
            }));
        }
        store.0.applied.lock().await.revoked = Some(revoked);
        store.refresh().await?;
        Ok(store)
    }

    /// Returns the copy of this member, which may be outdated.
    ///
    /// # Errors
    ///
    /// Returns an error if the copy cannot be read.
    pub(crate) async fn local(&self) -> Result<Admission> {
        let dismissal = self.dismissal().clone();
        Ok(without_dismissed(
            parsed(self.0.replica.local(key()).await)?,
            dismissal.as_deref(),
        ))
    }

    fn dismissal(&self) -> MutexGuard<'_, Option<Arc<Dismissal>>> {
        self.0
            .dismissal
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current value. This member must be the leader.
    ///
    /// # Errors
    ///
    /// Returns `UNAVAILABLE` if another member is the leader.
    pub(crate) async fn current(&self) -> Result<Admission> {
        let dismissal = self.dismissal().clone();
        Ok(without_dismissed(
            parsed(self.0.replica.get(key()).await)?,
            dismissal.as_deref(),
        ))
    }

    /// Changes the value, and waits until a majority of the members has stored it. This member must be the leader.
    ///
    /// A leader that is replaced between reading and writing cannot overwrite changes of its successor, because the other members refuse
    /// its entries.
    ///
    /// # Errors
    ///
    /// Returns the error of `change`, or `UNAVAILABLE` if another member is the leader. The change may then have been made.
    pub(crate) async fn change<T>(
        &self,
        change: impl FnOnce(&mut Admission) -> Result<T>,
    ) -> Result<T> {
        let _turn = self.0.turn.acquire().await;
        let before = self.current().await?;
        let dismissal = self.dismissal().clone();
        if let Some(dismissal) = dismissal {
            self.0
                .replica
                .put(key(), before.to_string())
                .await
                .map_err(failed)?;
            // The mark must be gone for good before a peer is admitted, or the next start would dismiss that peer too.
            std::fs::remove_file(&dismissal.mark)
                .and_then(|()| crate::durable::sync(&dismissal.mark.with_file_name(".")))?;
            *self.dismissal() = None;
        }
        let mut admission = before.clone();
        let done = change(&mut admission)?;
        if admission != before {
            let written = self.0.replica.put(key(), admission.to_string()).await;
            written.map_err(failed)?;
            self.refresh().await?;
        }
        Ok(done)
    }

    /// Applies the changes of all members to the roles of this node, until the node stops.
    pub(crate) async fn follow(self) {
        loop {
            if self.dismissal().is_some() {
                // This fails until the node leads.
                let _ = self.change(|_| Ok(())).await;
            }
            if let Err(error) = self.refresh().await {
                tracing::warn!(error = %OneLine(&error), "the roles of the cluster cannot be read");
            }
            sleep(INTERVAL).await;
        }
    }

    /// Applies the copy of this member to the roles of this node now.
    ///
    /// # Errors
    ///
    /// Returns an error if the copy cannot be read.
    pub(crate) async fn refresh(&self) -> Result<()> {
        let applied = &mut *self.0.applied.lock().await;
        // The value is at least as new as the first status, and no newer than the second.
        let before = self.0.replica.status().await.map_err(failed)?;
        let mut admission = self.local().await?;
        let after = self.0.replica.status().await.map_err(failed)?;
        if let Some(revoked) = &applied.revoked {
            revoked.complete(&mut admission, before.applied);
        }
        if admission != applied.admission {
            applied.admission = admission.clone();
            self.apply(admission);
        }
        if let Some(revoked) = &mut applied.revoked {
            revoked.save(&applied.admission, after.last).await;
        }
        Ok(())
    }

    fn apply(&self, admission: Admission) {
        if let Err(error) = self.0.gate.set_admission(admission) {
            tracing::error!(error = %OneLine(&error), "the roles of the cluster cannot be applied");
        }
    }

    /// Adds a token that ends when the peer with the key `issuer` is removed.
    pub(crate) async fn add_token(
        &self,
        issuer: Option<&str>,
        new: &TokenRecord,
        members: &[u64],
    ) -> Result<SystemTime> {
        let token = &new.token;
        let role = peers::role_of(token.role)?;
        let valid_for = token.valid_for.unwrap_or(VALID_FOR);
        if valid_for.is_zero() || valid_for > MAX_VALID_FOR {
            return Err(Status::invalid_argument(format!(
                "valid_for = {valid_for:?}: allowed are times up to {} days",
                MAX_VALID_FOR.as_secs() / 86400
            )));
        }
        if role != Role::Node && (token.id.is_some() || token.replace) {
            return Err(Status::invalid_argument(
                "id and replace: allowed only for the role node",
            ));
        }
        if token.replace && token.id.is_none() {
            return Err(Status::invalid_argument(
                "id: needed with replace, to name the lost node",
            ));
        }
        let expires = now() + valid_for.as_secs().max(1);
        let mut record = Record::new(&new.key)
            .with("role", role)
            .with(ISSUER, issuer.unwrap_or_default())
            .with("expires", expires);
        if let Some(id) = token.id {
            record = record.with("id", id);
        }
        if token.replace {
            record = record.with(REPLACES, "yes");
        }
        let change = |admission: &mut Admission| {
            if let Some(id) = token.id {
                let is_known = members.contains(&id) || admission.node(id).is_some();
                if is_known && !token.replace {
                    return Err(peers::in_use(id));
                }
                if !is_known && token.replace {
                    return Err(Status::not_found(format!(
                        "there is no node {id} that could be replaced"
                    )));
                }
            }
            admission.add_token(record, now()).map_err(refused)
        };
        self.change(change).await?;
        Ok(UNIX_EPOCH + Duration::from_secs(expires))
    }

    /// Admits the holder of a token and issues its certificate. The response lacks what is not related to the token.
    ///
    /// # Errors
    ///
    /// Returns an error if the token is not valid, or if the description of the peer is.
    pub(crate) async fn admit(
        &self,
        token: &TokenUse,
        members: &[MemberSettings],
        authority: &Path,
    ) -> Result<JoinResponse> {
        let peer = &token.peer;
        peers::check_key("key", &peer.key)?;
        let authority = Authority::open(authority).map_err(|error| {
            Status::failed_precondition(format!(
                "the leader has no key for issuing certificates: {error}"
            ))
        })?;
        self.change(|admission| {
            let stored = admission.token(&token.key, &peer.key, now());
            let stored = stored.map_err(refused)?;
            let key = stored.key().to_owned();
            let role = stored.role().ok_or_else(|| {
                Status::unimplemented(
                    "the token was created by a later release: install it on all nodes",
                )
            })?;
            let mut record = Record::new(&peer.key).with("role", role);
            let mut names = Vec::new();
            if role == Role::Node {
                let id = stored.id();
                let id = id.or_else(|| admission.peer(&peer.key)?.id());
                let id = id.unwrap_or_else(|| free_id(admission, members));
                peers::check_addresses(&peer.iroh, &peer.grpc)?;
                check_host(&peer.host)?;
                if let Some(holder) = holder(id, admission, members)
                    && !holder.eq_ignore_ascii_case(&peer.key)
                {
                    if stored.get(REPLACES).is_none() {
                        return Err(peers::in_use(id));
                    }
                    record = record.with(REPLACES, holder);
                }
                record = record.with("id", id).with("name", format!("node-{id}"));
                record = record.with("iroh", &peer.iroh).with("grpc", &peer.grpc);
                names.extend([format!("node-{id}"), peer.host.clone()]);
            } else {
                let name = format!("{role}-{}", &peer.key[..8]);
                record = record.with("name", &name);
                names.push(name);
            }
            if let Some(member) = members
                .iter()
                .find(|it| record.has_key(&it.key.to_string()))
                && Some(member.id) != record.id()
            {
                let name = format!("node-{}", member.id);
                return Err(refused(TokenError::KeyInUse(name)));
            }
            let response = issue(&authority, peer, &record, role, names)?;
            admission.admit(&key, record).map_err(refused)?;
            Ok(response)
        })
        .await
    }
}

/// Checks that the cluster has never removed a key of a node. Otherwise, the description of the
/// node in the configuration file may be outdated.
pub(crate) async fn check_configured(replica: &Replica, id: u64) -> Result<(), KvError> {
    let admission = parsed(Ok(replica.get(key()).await?))?;
    let configured = MemberSettings::of(id, &replica.info(id)?);
    if admission.removed().any(|it| it.id() == Some(id))
        || configured.is_some_and(|it| admission.is_removed(&it.key.to_string()))
    {
        return Err(KvError::Other(Status::failed_precondition(format!(
            "node {id} was removed or replaced before: use `member add` or `member replace`"
        ))));
    }
    Ok(())
}

/// Returns the key of the node with this id.
fn holder(id: u64, admission: &Admission, members: &[MemberSettings]) -> Option<String> {
    let member = members.iter().find(|it| it.id == id);
    let member = member.map(|it| it.key.to_string());
    member.or_else(|| Some(admission.node(id)?.key().to_owned()))
}

/// Returns an id that no node has had so far.
fn free_id(admission: &Admission, members: &[MemberSettings]) -> u64 {
    let known = admission.peers().chain(admission.removed());
    let known = known.chain(admission.tokens()).filter_map(Record::id);
    let last = known.chain(members.iter().map(|it| it.id)).max();
    last.unwrap_or_default() + 1
}

fn issue(
    authority: &Authority,
    peer: &NewPeer,
    record: &Record,
    role: Role,
    mut names: Vec<String>,
) -> Result<JoinResponse> {
    if !peer.key_link.is_empty() {
        if !peer.key_link.starts_with("blixard-key:") {
            return Err(Status::invalid_argument(
                "key_link: allowed is the name that `blixard_rpc::transport::grpc::key_link` returns",
            ));
        }
        names.push(peer.key_link.clone());
    }
    let validity = match role {
        Role::Node => NODE_VALIDITY,
        _ => CLIENT_VALIDITY,
    };
    let certificate = authority.issue(&names, &peer.certificate_key, validity);
    let certificate = certificate.map_err(|error| {
        Status::invalid_argument(format!("no certificate can be issued: {error}"))
    })?;
    Ok(JoinResponse {
        role: peers::role(role),
        id: record.id(),
        certificate,
        authority: authority.pem().to_owned(),
        node: (role == Role::Node).then(NodeSettings::default),
        ..JoinResponse::default()
    })
}

/// Checks the host name of a new node, for which it gets a certificate.
fn check_host(host: &str) -> Result<()> {
    let is_valid = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '-' | ':');
    if (1..=253).contains(&host.len()) && host.chars().all(is_valid) {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "host = {host:?}: allowed is a host name or an IP address"
    )))
}

fn refused(error: TokenError) -> Status {
    match error {
        TokenError::Unknown => Status::permission_denied(
            "the cluster does not know this token, or has revoked it: create a new one with `node token`",
        ),
        TokenError::Expired => {
            Status::failed_precondition("the token has expired: create a new one with `node token`")
        }
        TokenError::Used(name) => Status::already_exists(format!(
            "{name} has used the token, which works once: create a new one with `node token`"
        )),
        TokenError::KeyInUse(name) => Status::already_exists(format!(
            "this is the key of {name} already: join with a new, empty folder"
        )),
        TokenError::TooMany => Status::resource_exhausted(
            "the cluster has too many tokens: revoke some with `node token --revoke`",
        ),
    }
}

fn without_dismissed(mut admission: Admission, dismissal: Option<&Dismissal>) -> Admission {
    if let Some(it) = dismissal {
        admission.dismiss_all(&it.own_key, &it.removed);
    }
    admission
}

fn parsed(found: Result<Found, KvError>) -> Result<Admission> {
    let text = found.map_err(failed)?.value.unwrap_or_default();
    text.parse().map_err(Status::failed_precondition)
}

/// All changes can be repeated, so that callers retry after every error that a new leader may solve.
pub(crate) fn failed(error: KvError) -> Status {
    match error {
        KvError::Other(status) => status,
        error => Status::unavailable(error.to_string()),
    }
}

fn key() -> String {
    format!("{RESERVED}admission")
}

/// Returns the time in seconds since 1970.
fn now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_secs()
}

/// File in a restored data folder. While it exists, the peers and tokens of the backup have no access.
pub(crate) const DISMISS: &str = "dismiss-peers";
/// Interval between checks for changes of other members.
const INTERVAL: Duration = Duration::from_millis(500);
/// Validity of a token, unless its creator chooses another one.
const VALID_FOR: Duration = Duration::from_secs(60 * 60);
const MAX_VALID_FOR: Duration = Duration::from_secs(30 * 24 * 60 * 60);
