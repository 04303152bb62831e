//! [`Current`]: keeps a client away from the members of an earlier generation.

use std::sync::Arc;

use blixard_rpc::{
    Channel, Dispatch, Result,
    call::{Request, Response},
};
use blixard_services::status::{NodeStatus as _, NodeStatusClient};
use tokio::sync::OnceCell;

use crate::generation::Generation;

/// Channel to a member. Once the client knows of a recovery, the member must show a later term before it gets a call.
pub(super) struct Current {
    id: u64,
    channel: Channel,
    generation: Arc<Generation>,
    term: OnceCell<u64>,
}

impl Current {
    pub(super) fn wrap(id: u64, channel: Channel, generation: &Arc<Generation>) -> Channel {
        Channel::new(Self {
            id,
            channel,
            generation: Arc::clone(generation),
            term: OnceCell::new(),
        })
    }

    async fn ask(&self) -> Result<u64> {
        let status = NodeStatusClient::new(self.channel.clone())
            .raft()
            .await
            .map_err(|it| it.with_not_accepted())?;
        self.generation
            .check(self.id, status.term)
            .map(|()| status.term)
    }
}

impl Dispatch for Current {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if self.generation.term().is_some() && request.method.path() != RAFT_STATUS {
            self.generation.check(
                self.id,
                *self.term.get_or_try_init(|| Box::pin(self.ask())).await?,
            )?;
        }
        self.channel.dispatch(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.channel)
    }
}

const RAFT_STATUS: &str = "/blixard.status.v1.StatusService/Raft";
