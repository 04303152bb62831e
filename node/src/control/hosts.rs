//! [`Host`]: the decisions of the operator about a node, under `host/ID` in the replicated map.

use blixard_rpc::{Result, message};

use super::shared::{Shared, scan};

/// The tags are a stored format.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Host {
    #[tag(1)]
    id: u64,
    /// Key of the node if it receives no machines. Another host may get the id later.
    #[tag(2)]
    drained_key: Option<String>,
    /// Whether the node was declared lost after its last removal.
    #[tag(3)]
    pub(super) is_lost: bool,
}

impl Host {
    pub(super) fn of(shared: &Shared, id: u64) -> Result<Self> {
        Ok(Self {
            id,
            ..shared.get(&format!("{PREFIX}{id}"))?
        })
    }

    pub(super) fn is_drained(&self, shared: &Shared) -> bool {
        self.drained_key
            .as_ref()
            .is_some_and(|key| shared.directory.is_member(self.id, key))
    }

    /// Stores a change. The caller has the turn of [`Shared::change`].
    pub(super) async fn edit(shared: &Shared, id: u64, edit: impl FnOnce(&mut Self)) -> Result<()> {
        let before = Self::of(shared, id)?;
        let mut host = before.clone();
        edit(&mut host);
        if host == before {
            return Ok(());
        }
        shared.put(&format!("{PREFIX}{id}"), &host).await
    }
}

pub(super) async fn drained(shared: &Shared) -> Result<Vec<u64>> {
    let all = scan::<Host>(&shared.replica, PREFIX).await?.into_iter();
    Ok(all
        .filter(|it| it.is_drained(shared))
        .map(|it| it.id)
        .collect())
}

pub(super) async fn set_drained(shared: &Shared, id: u64, is_drained: bool) -> Result<()> {
    shared.confirm().await?;
    let key = shared.directory.member(id)?.key.to_string();
    let edit = move |host: &mut Host| host.drained_key = is_drained.then_some(key);
    shared
        .change(|shared| async move { Host::edit(&shared, id, edit).await })
        .await
}

const PREFIX: &str = "host/";
