//! [`ClientStore`]: the key-value store as clients see it, without the keys that are reserved for the nodes.

use std::sync::Arc;

use blixard_rpc::Status;

use crate::{
    cluster::admission_store::check_configured,
    control::check_empty,
    replica::{
        Replica,
        api::{Found, KvError, Node, NodeStatus},
        is_reserved,
    },
};

/// The key-value store for clients. It refuses reserved keys, which contain the roles of the peers.
#[derive(Clone, Debug)]
pub(crate) struct ClientStore(pub Arc<Replica>);

pub(crate) fn check(key: &str) -> Result<(), KvError> {
    if is_reserved(key) {
        let status = Status::permission_denied("this key is reserved for the nodes");
        return Err(KvError::Other(status));
    }
    Ok(())
}

impl Node for ClientStore {
    async fn put(&self, key: String, value: String) -> Result<u64, KvError> {
        check(&key)?;
        self.0.put(key, value).await
    }

    async fn get(&self, key: String) -> Result<Found, KvError> {
        check(&key)?;
        self.0.get(key).await
    }

    async fn local(&self, key: String) -> Result<Found, KvError> {
        check(&key)?;
        self.0.local(key).await
    }

    async fn status(&self) -> Result<NodeStatus, KvError> {
        self.0.status().await
    }

    async fn begin(&self, members: Vec<u64>) -> Result<(), KvError> {
        self.0.begin(members).await
    }

    async fn voters(&self, members: Vec<u64>) -> Result<(), KvError> {
        let known = self.0.membership().members();
        for id in members.iter().filter(|id| !known.contains_key(id)) {
            check_configured(&self.0, *id).await?;
        }
        for id in known.keys().filter(|id| !members.contains(id)) {
            check_empty(&self.0, *id).await?;
        }
        self.0.voters(members).await
    }

    async fn replace(&self, id: u64) -> Result<(), KvError> {
        check_configured(&self.0, id).await?;
        self.0.replace(id).await
    }

    async fn transfer(&self, to: u64) -> Result<(), KvError> {
        self.0.transfer(to).await
    }

    async fn snapshot(&self) -> Result<(), KvError> {
        self.0.snapshot().await
    }

    async fn carry(&self, mode: String) -> Result<(), KvError> {
        self.0.carry(mode).await
    }
}
