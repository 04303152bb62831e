//! [`Shared`]: messages under reserved keys of the replicated map.
//!
//! A value is protobuf in hexadecimal digits. Earlier releases replicate it like any other text.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use blixard_rpc::{Message, Result, Status, codec::Codec};
use blixard_services::loss::{Action, losses};
use bytes::BytesMut;
use tokio::{sync::Mutex, task::spawn_blocking};

use super::api::ControlClient;
use crate::{
    cluster::{admission_store::failed, directory::Directory},
    config::MemberSettings,
    failure::unreadable_store,
    generation::Generation,
    replica::{RESERVED, Replica, api::Node as _},
};

/// The replicated map and the members. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    pub(super) id: u64,
    pub(super) replica: Arc<Replica>,
    pub(super) directory: Directory,
    pub(super) generation: Arc<Generation>,
    turn: Arc<Mutex<()>>,
}

impl Shared {
    pub(crate) fn new(
        id: u64,
        replica: Arc<Replica>,
        directory: Directory,
        generation: Generation,
    ) -> Self {
        Self {
            generation: Arc::new(generation),
            id,
            replica,
            directory,
            turn: Arc::default(),
        }
    }

    /// Returns the leader, unless a full disk keeps the copy of this member behind.
    pub(super) fn leader(&self) -> Option<u64> {
        let leader = self.replica.cluster().leader();
        leader.filter(|_| self.replica.leader_while_blocked().is_none())
    }

    /// Checks that this member has a current copy of the cluster's data.
    pub(super) fn check_current(&self) -> Result<()> {
        self.leader()
            .map(drop)
            .ok_or_else(|| Status::unavailable("this node knows no leader"))
    }

    /// Fails if this node has learnt that a recovery has replaced its cluster.
    pub(super) fn check_generation(&self) -> Result<()> {
        self.generation.term().map_or(Ok(()), |_| {
            self.generation.check(self.id, self.replica.term())
        })
    }

    /// Returns the other members.
    pub(super) fn others(&self) -> impl Iterator<Item = MemberSettings> + use<> {
        let id = self.id;
        self.directory
            .members()
            .into_iter()
            .filter(move |it| it.id != id)
    }

    /// Returns the recorded data folders of the members.
    pub(super) fn stores(&self) -> BTreeMap<u64, String> {
        let members = self.replica.membership().members().into_iter();
        members
            .filter_map(|(id, it)| Some((id, it.info.store()?.to_string())))
            .collect()
    }

    /// Returns whether the cluster has recorded another data folder for a member.
    pub(super) fn is_superseded(&self, id: u64, store: &str) -> bool {
        self.stores().get(&id).is_some_and(|it| it != store)
    }

    /// Returns whether this node has data of a cluster.
    pub(super) fn is_formed(&self) -> bool {
        !self.replica.membership().members().is_empty()
    }

    /// Returns the service of another member.
    pub(super) fn client(&self, id: u64) -> Result<ControlClient> {
        self.directory.channel(id).map(ControlClient::new)
    }

    /// Describes everything that an action on another member would lose.
    pub(super) async fn losses(&self, id: u64, action: Action) -> Vec<String> {
        match self.client(id) {
            Ok(member) => member.all_losses(action, 2 * self.replica.patience()).await,
            Err(status) => losses(&action, Err(status)),
        }
    }

    /// Returns one value from the copy of this member.
    pub(super) fn get<T: Message>(&self, key: &str) -> Result<T> {
        let value = self
            .replica
            .local_view()
            .and_then(|view| view.get(format!("{RESERVED}{key}").as_bytes()))
            .map_err(unreadable_store)?;
        decode(&value.unwrap_or_default())
    }

    /// Checks that this member leads. Its copy is then current.
    pub(super) async fn confirm(&self) -> Result<()> {
        self.replica.view().await.map(drop).map_err(failed)
    }

    /// Runs a change on the leader, after all earlier ones. It completes even if its caller is cancelled.
    pub(super) async fn change<T, F>(&self, change: impl FnOnce(Self) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        self.confirm().await?;
        let change = change(self.clone());
        let done = tokio::spawn(async move {
            let _turn = turn;
            change.await
        });
        done.await
            .map_err(|error| Status::internal(error.to_string()))?
    }

    pub(super) async fn put(&self, key: &str, value: &impl Message) -> Result<()> {
        let mut bytes = BytesMut::new();
        value.encode(Codec::Protobuf, &mut bytes)?;
        self.replica
            .put(format!("{RESERVED}{key}"), hex::encode(bytes))
            .await
            .map(drop)
            .map_err(failed)
    }

    pub(super) async fn remove(&self, key: &str) -> Result<()> {
        self.replica
            .remove(format!("{RESERVED}{key}"))
            .await
            .map(drop)
            .map_err(failed)
    }
}

/// Returns the values whose keys begin with `prefix`, from the copy of this member.
pub(super) async fn scan<T: Message>(replica: &Replica, prefix: &str) -> Result<Vec<T>> {
    let (view, prefix) = (
        replica.local_view().map_err(unreadable_store)?,
        format!("{RESERVED}{prefix}").into_bytes(),
    );
    let read = spawn_blocking(move || {
        let (mut from, mut values) = (Bound::Included(prefix.clone()), Vec::new());
        // One pair at a time, because the next value may be a large one of a client.
        while let Some((key, value)) = view
            .scan(from.as_ref().map(Vec::as_slice), 1)
            .map_err(unreadable_store)?
            .pop()
            && key.starts_with(&prefix)
        {
            values.push(decode(&value)?);
            from = Bound::Excluded(key);
        }
        Ok(values)
    });
    read.await
        .map_err(|error| Status::internal(error.to_string()))?
}

fn decode<T: Message>(value: &[u8]) -> Result<T> {
    let bytes = hex::decode(value).map_err(|error| Status::data_loss(error.to_string()))?;
    // Earlier releases have stored records within this limit.
    let limits = blixard_rpc::SizeLimits::new().max_decoded_bytes(384 << 20);
    T::decode_within(Codec::Protobuf, bytes.into(), limits)
}
