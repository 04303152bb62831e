//! [`Admission`]: the peers that the cluster has admitted or removed, and its join tokens. All members have a copy in the replicated map.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use blixard_services::auth::Role;

/// Peers and tokens of a cluster, in the form of a text with one record per line:
///
/// ```text
/// blixard-admission 1
/// peer id=4 iroh=10.0.0.4:7000 key=8a88.. name=node-4 role=node
/// removed id=1 key=3b6a.. name=node-1
/// token expires=1790000000 issuer=5c1f.. key=91d0.. role=admin used=77aa..
/// ```
///
/// Records and fields of later releases are kept. A later release with an incompatible format increases the number in the first line, which
/// this release then does not change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Admission(Vec<Record>);

/// A line of the text: its kind, and its fields by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    kind: String,
    fields: BTreeMap<String, String>,
}

/// Reason why a token cannot be used or created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    /// The cluster does not know the token.
    Unknown,
    /// The token has expired.
    Expired,
    /// A peer has used the token. Contains the name of the peer.
    Used(String),
    /// The key of the new peer belongs to another peer already. Contains the name of that peer.
    KeyInUse(String),
    /// There are too many tokens.
    TooMany,
}

impl Admission {
    /// Returns the peer with this key.
    #[must_use]
    pub(crate) fn peer(&self, key: &str) -> Option<&Record> {
        self.peers().find(|peer| peer.has_key(key))
    }

    /// Returns the admitted node with this id.
    #[must_use]
    pub(crate) fn node(&self, id: u64) -> Option<&Record> {
        self.peers().find(|peer| peer.id() == Some(id))
    }

    /// Returns the admitted peers.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &Record> {
        self.all(PEER)
    }

    /// Returns the removed peers, whose roles are not valid any more.
    pub(crate) fn removed(&self) -> impl Iterator<Item = &Record> {
        self.all(REMOVED)
    }

    /// Returns whether the peer with this key was removed.
    pub(crate) fn is_removed(&self, key: &str) -> bool {
        self.removed().any(|it| it.has_key(key))
    }

    /// Returns the tokens, including used and expired ones, but not those of removed issuers.
    ///
    /// Earlier releases record no issuer. Their tokens end with the next removal of any peer that
    /// may have been an administrator. The records are in the order of their creation.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = &Record> {
        let last_admin = self.0.iter().rposition(|it| {
            it.kind == REMOVED && it.id().is_none() && it.role().is_none_or(|it| it == Role::Admin)
        });
        let tokens = self.0.iter().enumerate().filter(|it| it.1.kind == TOKEN);
        let valid = tokens.filter(move |(at, token)| match token.get(ISSUER) {
            Some(issuer) => !self.is_removed(issuer),
            None => last_admin < Some(*at),
        });
        valid.map(|it| it.1)
    }

    /// Deletes the tokens that `keep` rejects, and those of removed issuers.
    pub(crate) fn retain_tokens(&mut self, keep: impl Fn(&Record) -> bool) {
        let kept = self.tokens().filter(|it| keep(it));
        let kept: BTreeSet<String> = kept.map(|it| it.key().to_owned()).collect();
        self.0
            .retain(|it| it.kind != TOKEN || kept.contains(it.key()));
    }

    fn all(&self, kind: &'static str) -> impl Iterator<Item = &Record> {
        self.0.iter().filter(move |record| record.kind == kind)
    }

    /// Adds a token, and deletes tokens that expired long ago.
    ///
    /// # Errors
    ///
    /// Returns an error if there are too many tokens.
    pub(crate) fn add_token(&mut self, token: Record, now: u64) -> Result<(), TokenError> {
        self.retain_tokens(|it| it.expires() + KEPT_SECONDS > now && !it.has_key(token.key()));
        if self.tokens().count() >= MAX_TOKENS {
            return Err(TokenError::TooMany);
        }
        self.0.push(token.of(TOKEN));
        Ok(())
    }

    /// Returns a token that the peer with the key `user` may use at the time `now`.
    ///
    /// `key` is the key that the caller has proved: for the first use that of the token, and for a
    /// repetition that of the peer. The secret of a used token is therefore worthless.
    ///
    /// # Errors
    ///
    /// Returns an error if the token is unknown, expired or used.
    pub(crate) fn token(&self, key: &str, user: &str, now: u64) -> Result<&Record, TokenError> {
        let token = self.tokens().find(|it| it.has_key(key));
        let token = token.or_else(|| self.tokens().find(|it| it.get(USED) == Some(key)));
        let token = token.ok_or(TokenError::Unknown)?;
        match token.get(USED) {
            _ if token.expires() <= now => Err(TokenError::Expired),
            Some(used) if used == key && used.eq_ignore_ascii_case(user) => Ok(token),
            Some(used) => {
                let name = self.peer(used).map_or(used, Record::name);
                Err(TokenError::Used(name.to_owned()))
            }
            None => Ok(token),
        }
    }

    /// Admits a peer with a token. The token must have been checked with [`token`](Self::token).
    ///
    /// # Errors
    ///
    /// Returns an error if the key of the peer belongs to another peer, a removed peer or a token.
    pub(crate) fn admit(&mut self, token: &str, peer: Record) -> Result<(), TokenError> {
        let is_repeated = self
            .tokens()
            .any(|it| it.has_key(token) && it.get(USED) == Some(peer.key()));
        let other = self.peer(peer.key());
        let other = other.filter(|other| !is_repeated || other.id() != peer.id());
        let removed = self.removed().find(|it| it.has_key(peer.key()));
        let of_token = self.tokens().find(|it| it.has_key(peer.key()));
        if let Some(other) = other.or(removed).or(of_token) {
            return Err(TokenError::KeyInUse(other.name().to_owned()));
        }
        if let Some(token) = self
            .0
            .iter_mut()
            .find(|it| it.kind == TOKEN && it.has_key(token))
        {
            token.set(USED, peer.key().to_owned());
        }
        self.set_peer(peer);
        Ok(())
    }

    /// Adds a peer, or changes the peer with this key. Another node with the same id keeps its role, but not the id.
    pub(crate) fn set_peer(&mut self, peer: Record) {
        self.0
            .retain(|it| it.kind == TOKEN || !it.has_key(peer.key()));
        for other in &mut self.0 {
            if other.kind == PEER && other.id().is_some() && other.id() == peer.id() {
                other.set("id", String::new());
            }
        }
        self.0.push(peer.of(PEER));
    }

    /// Removes the roles and the tokens of a peer. Returns whether it had roles according
    /// to these records.
    pub(crate) fn remove(&mut self, peer: Record) -> bool {
        let known = self.is_removed(peer.key());
        self.0
            .retain(|it| it.kind != PEER || !it.has_key(peer.key()));
        if !known {
            self.0.push(peer.of(REMOVED));
        }
        self.retain_tokens(|_| true);
        !known
    }

    /// Returns the keys that were admitted for a node id, each after the key that it replaces.
    pub(crate) fn keys_of_node(&self, id: u64) -> Vec<String> {
        // A node whose id another node has taken still has its name.
        let name = format!("node-{id}");
        let nodes = self
            .peers()
            .filter(|it| it.id() == Some(id) || it.name() == name);
        let keys = nodes.flat_map(|it| it.get(REPLACES).into_iter().chain([it.key()]));
        keys.map(str::to_owned).collect()
    }

    /// Takes their roles from all peers except for the one with the key `own`, and deletes all tokens.
    /// `member add` takes a node back. The keys in `removed` also lose their roles in the files of roles.
    pub(crate) fn dismiss_all(&mut self, own: &str, removed: &BTreeSet<String>) {
        let nodes = self
            .peers()
            .filter(|it| it.id().is_some() && !it.has_key(own) && !removed.contains(it.key()));
        let (nodes, unknown) = (
            Vec::from_iter(nodes.cloned()),
            removed
                .iter()
                .filter(|it| *it != own)
                .map(|it| Record::new(it)),
        );
        for peer in nodes.into_iter().chain(unknown) {
            self.remove(peer);
        }
        self.0
            .retain(|it| it.kind != TOKEN && (it.kind != PEER || it.has_key(own)));
    }

    /// Removes a key of a node, like [`remove`](Self::remove).
    pub(crate) fn remove_node(&mut self, id: u64, key: &str) -> bool {
        self.remove(
            Record::new(key)
                .with("id", id)
                .with("name", format!("node-{id}")),
        )
    }
}

impl Record {
    /// Creates a record for the peer or token with this key.
    #[must_use]
    pub(crate) fn new(key: &str) -> Self {
        Self::default().with("key", key.to_lowercase())
    }

    /// Sets a field. An empty value removes the field.
    #[must_use]
    pub(crate) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.set(name, value.to_string());
        self
    }

    fn set(&mut self, name: &str, value: String) {
        if value.is_empty() {
            self.fields.remove(name);
        } else {
            self.fields.insert(name.to_owned(), value);
        }
    }

    fn of(mut self, kind: &str) -> Self {
        kind.clone_into(&mut self.kind);
        self
    }

    /// Returns a field.
    #[must_use]
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    /// Returns the key of the peer or of the token, in hexadecimal digits.
    #[must_use]
    pub(crate) fn key(&self) -> &str {
        self.get("key").unwrap_or_default()
    }

    /// Returns whether this is the key of the peer or of the token.
    #[must_use]
    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.key().eq_ignore_ascii_case(key)
    }

    /// Returns the name of the peer, for people and the log.
    #[must_use]
    pub(crate) fn name(&self) -> &str {
        self.get("name").unwrap_or_else(|| self.key())
    }

    /// Returns the id, if the record belongs to a node.
    #[must_use]
    pub(crate) fn id(&self) -> Option<u64> {
        self.get("id")?.parse().ok()
    }

    /// Returns the role. A role of a later release is `None`.
    #[must_use]
    pub(crate) fn role(&self) -> Option<Role> {
        let name = self.get("role")?;
        Role::ALL.into_iter().find(|role| role.name() == name)
    }

    /// Returns the time at which a token expires, in seconds since 1970.
    #[must_use]
    pub(crate) fn expires(&self) -> u64 {
        let seconds = self.get("expires").and_then(|it| it.parse().ok());
        seconds.unwrap_or_default()
    }
}

impl FromStr for Admission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut lines = text.lines();
        match lines.next() {
            None | Some(HEAD) => {}
            Some(other) => {
                return Err(format!(
                    "the peers of the cluster are stored in the format {other:?}, and this release knows {HEAD:?}: install the latest release on this node"
                ));
            }
        }
        let record = |line: &str| {
            let mut words = line.split(' ');
            Record {
                kind: words.next().unwrap_or_default().to_owned(),
                fields: words
                    .filter_map(|it| it.split_once('='))
                    .map(|(name, value)| (name.to_owned(), unescaped(value)))
                    .collect(),
            }
        };
        Ok(Self(lines.map(record).collect()))
    }
}

impl fmt::Display for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEAD)?;
        for record in &self.0 {
            write!(f, "\n{}", record.kind)?;
            for (name, value) in &record.fields {
                write!(f, " {name}={}", escaped(value))?;
            }
        }
        Ok(())
    }
}

/// Escapes the characters that separate fields and lines.
fn escaped(value: &str) -> String {
    let value = value.replace('%', "%25").replace(' ', "%20");
    value.replace('\n', "%0A").replace('\r', "%0D")
}

fn unescaped(value: &str) -> String {
    let value = value.replace("%0D", "\r").replace("%0A", "\n");
    value.replace("%20", " ").replace("%25", "%")
}

/// Field of a node that replaces a member: the key of that member.
pub(crate) const REPLACES: &str = "replaces";
/// Field of a token: the key of the administrator who has created it.
pub(crate) const ISSUER: &str = "issuer";
/// Field of a token: the key of the peer that has joined with it.
pub(crate) const USED: &str = "used";
const HEAD: &str = "blixard-admission 1";
const PEER: &str = "peer";
const REMOVED: &str = "removed";
const TOKEN: &str = "token";

/// Maximum number of tokens, including those that expired recently.
pub(crate) const MAX_TOKENS: usize = 1000;
/// Time for which an expired token is remembered, so that its holder learns the reason.
const KEPT_SECONDS: u64 = 7 * 24 * 60 * 60;

#[cfg(test)]
mod tests {
    use super::*;

    fn token(key: &str, expires: u64) -> Record {
        Record::new(key)
            .with("role", "viewer")
            .with("expires", expires)
    }

    #[test]
    fn a_token_works_once_and_can_be_repeated() {
        let mut admission = Admission::default();
        admission.add_token(token("aa", 100), 50).unwrap();
        assert_eq!(admission.token("bb", "01", 60), Err(TokenError::Unknown));
        assert_eq!(admission.token("aa", "01", 100), Err(TokenError::Expired));
        admission.token("AA", "01", 60).unwrap();
        let ada = Record::new("01").with("name", "ada").with("role", "viewer");
        admission.admit("aa", ada.clone()).unwrap();
        // Only the peer itself can repeat the call, and only until the token expires.
        admission.token("01", "01", 99).unwrap();
        assert_eq!(admission.token("01", "01", 100), Err(TokenError::Expired));
        for (proved, named) in [("aa", "01"), ("aa", "02"), ("01", "02")] {
            let used = TokenError::Used("ada".to_owned());
            assert_eq!(admission.token(proved, named, 60), Err(used));
        }
        admission.add_token(token("cc", 100), 50).unwrap();
        let other = ada.clone().with("id", 4);
        let in_use = TokenError::KeyInUse("ada".to_owned());
        assert_eq!(admission.admit("cc", other), Err(in_use));
        admission.token("cc", "02", 60).unwrap();
        // Neither its old token nor a new one gives a removed peer its role back.
        assert!(admission.remove(Record::new("01")));
        for token in ["aa", "cc"] {
            let refused = admission.admit(token, ada.clone());
            assert!(matches!(refused, Err(TokenError::KeyInUse(_))));
        }
    }

    #[test]
    fn a_token_ends_with_any_peer_that_may_have_issued_it() {
        for (records, is_valid) in [
            ("token issuer=01\nremoved key=01", false),
            ("removed key=01\ntoken issuer=01", false),
            ("token issuer=01\nremoved key=02 role=admin", true),
            ("token\nremoved key=02 role=admin", false),
            ("token\nremoved key=02", false),
            ("token\nremoved key=02 role=viewer", true),
            ("token\nremoved id=2 key=02", true),
            ("removed key=02 role=admin\ntoken", true),
        ] {
            let text = format!("{HEAD}\n{records}").replace("token", "token expires=9 key=aa");
            let mut admission: Admission = text.parse().unwrap();
            assert_eq!(admission.token("aa", "03", 0).is_ok(), is_valid, "{text}");
            admission.remove_node(9, "09");
            assert_eq!(admission.to_string().contains("token"), is_valid, "{text}");
        }
    }

    #[test]
    fn old_tokens_are_deleted_and_new_tokens_are_limited() {
        let mut admission = Admission::default();
        for key in 0..MAX_TOKENS {
            let key = format!("{key:04x}");
            admission.add_token(token(&key, 100), 50).unwrap();
        }
        let more = token("ffff", 200);
        let refused = admission.add_token(more.clone(), 50);
        assert_eq!(refused, Err(TokenError::TooMany));
        admission.add_token(more, 100 + KEPT_SECONDS).unwrap();
        assert_eq!(admission.tokens().count(), 1);
    }

    #[test]
    fn a_removed_peer_can_be_admitted_again() {
        let mut admission = Admission::default();
        let node = Record::new("01").with("id", 4).with("role", "node");
        admission.set_peer(node.clone());
        assert!(admission.remove(Record::new("01").with("id", 4)));
        assert!(!admission.remove(Record::new("01").with("id", 4)));
        assert_eq!(
            (admission.peers().count(), admission.removed().count()),
            (0, 1)
        );
        // Another machine gets the id. The old key stays removed.
        admission.set_peer(Record::new("02").with("id", 4).with("role", "node"));
        assert_eq!(
            (admission.peers().count(), admission.removed().count()),
            (1, 1)
        );
        // The node that had the id in between keeps its role until its replacement is a member.
        admission.set_peer(node);
        assert_eq!(
            (admission.peers().count(), admission.removed().count()),
            (2, 0)
        );
        assert_eq!(admission.node(4).unwrap().key(), "01");
    }

    #[test]
    fn the_text_keeps_what_later_releases_add() {
        let text = "blixard-admission 1\npeer key=01 name=a%20b%25%0A role=node\nfuture x=1 y=2";
        let admission: Admission = text.parse().unwrap();
        assert_eq!(admission.peer("01").unwrap().name(), "a b%\n");
        assert_eq!(admission.to_string(), text);
        assert_eq!("".parse(), Ok(Admission::default()));
        let error = "blixard-admission 2\n".parse::<Admission>().unwrap_err();
        assert!(error.contains("install the latest release"), "{error}");
    }
}
