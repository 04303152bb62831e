//! `blixard.token.v1.TokenService`: lists and revokes join tokens.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use blixard_rpc::{Result, Status, iroh_service, message};

use super::admission::{Admission, ISSUER, Record, USED};

/// Lists and revokes the tokens that `ClusterService` has created. Callers need the role admin.
/// A follower forwards calls to the leader.
#[iroh_service(package = "blixard.token.v1", name = "TokenService")]
pub trait Tokens {
    /// Returns the tokens, without their secrets. Expired tokens are listed for at least a week.
    #[rpc(idempotent, deadline = "30s")]
    async fn list(&self) -> Result<Vec<TokenInfo>>;

    /// Deletes a token, and returns it. A peer that has joined with the token keeps its role.
    ///
    /// Fails with `NOT_FOUND` if there is no token with this id.
    #[rpc(max_message = "64 KiB", deadline = "30s")]
    async fn revoke(&self, #[tag(1)] id: String) -> Result<TokenInfo>;

    /// For nodes only: revokes a token, or lists all tokens, if this member is the leader.
    #[rpc(max_message = "1 MiB", deadline = "30s")]
    async fn forward(&self, #[tag(1)] revoke: Option<String>) -> Result<Vec<TokenInfo>>;
}

/// Description of a token.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenInfo {
    /// First digits of the token's public key.
    pub id: String,
    /// Role that the holder receives.
    pub role: String,
    /// Time at which the token expires.
    pub expires_at: Option<SystemTime>,
    /// Name or key of the token's creator. Empty if an earlier release has created the token.
    pub issuer: String,
    /// Name or key of the peer that has joined. Empty if the token is unused.
    pub used_by: String,
}

/// Describes all tokens.
pub(crate) fn list(admission: &Admission) -> Vec<TokenInfo> {
    let name = |key: Option<&str>| {
        let key = key.unwrap_or_default();
        admission.peer(key).map_or(key, Record::name).to_owned()
    };
    let tokens = admission.tokens().map(|token| TokenInfo {
        id: id_of(token.key()).to_owned(),
        role: token.get("role").unwrap_or_default().to_owned(),
        expires_at: UNIX_EPOCH.checked_add(Duration::from_secs(token.expires())),
        issuer: name(token.get(ISSUER)),
        used_by: name(token.get(USED)),
    });
    tokens.collect()
}

/// Deletes a token, and describes it.
pub(crate) fn revoke(admission: &mut Admission, id: &str) -> Result<TokenInfo> {
    let token = list(admission)
        .into_iter()
        .find(|it| it.id.eq_ignore_ascii_case(id));
    let token = token.ok_or_else(|| {
        Status::not_found("there is no such token, or it was revoked: see `node token --list`")
    })?;
    admission.retain_tokens(|it| id_of(it.key()) != token.id);
    Ok(token)
}

/// Returns the id of the token with this public key.
pub(crate) fn id_of(key: &str) -> &str {
    key.get(..ID_DIGITS).unwrap_or(key)
}

const ID_DIGITS: usize = 16;
