//! `blixard.kv.v1.KvService`: the replicated store on any member.

use std::{io, ops::Bound, sync::Arc, time::Duration};

use blixard_raft_transport::openraft::View;
use blixard_rpc::{Code, Context, Result, Status, iroh_service, message};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::client_store::check;
use crate::{
    cluster::directory::Directory,
    failure::unreadable_store,
    replica::{
        Replica,
        api::{KvError, Node as _},
        is_reserved,
    },
};

/// Reads and writes the replicated store. A follower forwards calls to the leader, and waits for an election. Reads return every write
/// that was acknowledged before them.
#[iroh_service(package = "blixard.kv.v1", name = "KvService")]
pub trait Kv {
    /// Returns the value of a key, if the key exists.
    #[rpc(idempotent, deadline = "30s")]
    async fn get(&self, cx: &Context, #[tag(1)] key: String) -> Result<Option<String>>;

    /// Returns some keys that start with `prefix`, in order. For further keys, pass the last key as `after`, until the list is empty.
    #[rpc(idempotent, deadline = "30s")]
    async fn list(
        &self,
        cx: &Context,
        prefix: String,
        after: Option<String>,
    ) -> Result<Vec<String>>;

    /// Sets a key. The response confirms that a majority of the members has stored the value on disk.
    #[rpc(deadline = "30s")]
    async fn put(&self, cx: &Context, key: String, value: String) -> Result<()>;

    /// Removes a key. Returns whether it existed.
    #[rpc(deadline = "30s")]
    async fn remove(&self, cx: &Context, #[tag(1)] key: String) -> Result<bool>;

    /// For nodes only: performs an operation if this member is the leader.
    async fn forward(&self, operation: Operation) -> Result<Outcome, KvError>;
}

/// A forwarded call. The fields are the arguments of the method with the same name.
#[message]
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the methods describe the variants")]
pub enum Operation {
    Get {
        key: String,
    },
    List {
        prefix: String,
        after: Option<String>,
    },
    Put {
        key: String,
        value: String,
    },
    Remove {
        key: String,
    },
}

/// Result of a forwarded call.
#[message]
#[derive(Debug, Default)]
pub struct Outcome {
    value: Option<String>,
    keys: Vec<String>,
    existed: bool,
}

pub(crate) struct KvHost {
    pub(crate) replica: Arc<Replica>,
    pub(crate) directory: Directory,
}

impl KvHost {
    async fn on_leader(&self, cx: &Context, operation: Operation) -> Result<Outcome> {
        let begun = Instant::now();
        let is_read = matches!(operation, Operation::Get { .. } | Operation::List { .. });
        loop {
            // Read first: an attempt during the transfer of the leadership may find no leader, although the next attempt will.
            let was_retired = self.replica.is_retired();
            let result = match self.forward(operation.clone()).await {
                Err(KvError::NotLeader { leader: Some(id) }) => {
                    let leader = KvClient::new(self.directory.channel(id)?).with(cx);
                    let call = leader.forward(operation.clone());
                    let answer = self.replica.while_led_by(id, call).await;
                    answer.map_err(KvError::Other).flatten()
                }
                result => result,
            };
            // A change is repeated only if it was certainly not applied.
            let reason = match result {
                Err(KvError::NotLeader { leader: None }) if was_retired => {
                    return Err(Status::unavailable("this node stops: call another member"));
                }
                Err(KvError::NotLeader { .. }) => {
                    self.replica.folder_problem().unwrap_or_else(|| {
                        "a majority of the members must run and reach each other".to_owned()
                    })
                }
                Err(KvError::Other(status))
                    if !status.was_accepted() || is_read && status.code() == Code::Unavailable =>
                {
                    status.message().to_owned()
                }
                result => return Ok(result?),
            };
            if begun.elapsed() >= ELECTION_PATIENCE {
                return Err(Status::unavailable(format!("no leader answers: {reason}")));
            }
            sleep(PAUSE).await;
        }
    }
}

impl Kv for KvHost {
    async fn get(&self, cx: &Context, key: String) -> Result<Option<String>> {
        Ok(self.on_leader(cx, Operation::Get { key }).await?.value)
    }

    async fn list(
        &self,
        cx: &Context,
        prefix: String,
        after: Option<String>,
    ) -> Result<Vec<String>> {
        Ok(self
            .on_leader(cx, Operation::List { prefix, after })
            .await?
            .keys)
    }

    async fn put(&self, cx: &Context, key: String, value: String) -> Result<()> {
        self.on_leader(cx, Operation::Put { key, value })
            .await
            .map(drop)
    }

    async fn remove(&self, cx: &Context, key: String) -> Result<bool> {
        Ok(self.on_leader(cx, Operation::Remove { key }).await?.existed)
    }

    async fn forward(&self, operation: Operation) -> Result<Outcome, KvError> {
        if let Operation::Get { key } | Operation::Put { key, .. } | Operation::Remove { key } =
            &operation
        {
            check(key)?;
        }
        if let leader @ Some(_) = self.replica.leader_while_blocked() {
            return Err(KvError::NotLeader { leader });
        }
        let mut outcome = Outcome::default();
        match operation {
            Operation::Get { key } => outcome.value = self.replica.get(key).await?.value,
            Operation::Put { key, value } => _ = self.replica.put(key, value).await?,
            Operation::Remove { key } => outcome.existed = self.replica.remove(key).await?,
            Operation::List { prefix, after } => {
                let view = self.replica.view().await?;
                let keys = spawn_blocking(move || page(&view, &prefix, after)).await;
                outcome.keys = keys
                    .map_err(io::Error::other)
                    .flatten()
                    .map_err(unreadable_store)?;
            }
        }
        Ok(outcome)
    }
}

/// Returns the next keys that are not reserved.
fn page(view: &View, prefix: &str, after: Option<String>) -> io::Result<Vec<String>> {
    let after = after.filter(|it| it.as_str() >= prefix);
    let mut from = after.map_or_else(
        || Bound::Included(prefix.into()),
        |it| Bound::Excluded(it.into_bytes()),
    );
    let (mut keys, mut read_bytes) = (Vec::new(), 0);
    // One pair at a time, because a value can have megabytes.
    while let Some((key, value)) = view.scan(from.as_ref().map(Vec::as_slice), 1)?.pop() {
        read_bytes += key.len() + value.len();
        let is_full = keys.len() == PAGE_KEYS || read_bytes > PAGE_BYTES && !keys.is_empty();
        if is_full || !key.starts_with(prefix.as_bytes()) {
            break;
        }
        keys.extend(Some(String::from_utf8_lossy(&key).into_owned()).filter(|it| !is_reserved(it)));
        from = Bound::Excluded(key);
    }
    Ok(keys)
}

const PAGE_KEYS: usize = 1000;
/// Limits the work for a page, and its size.
const PAGE_BYTES: usize = 4 << 20;
const ELECTION_PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);
