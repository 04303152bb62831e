//! Writes on the leader, and the channel through which other members reach it.

use std::{sync::Mutex, time::Duration};

use blixard_rpc::{
    Channel, Code, Dispatch, Layer as _, Memory, Peer, Result, Router, Status,
    call::{Request, Response},
    middleware::Retry,
    peers::ConnectedPeers,
};
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    errors::{ClientWriteError, RaftError},
    storage::RaftStateMachine,
};
use tokio::time::{Instant, sleep, timeout};

use crate::{Class, state::lock};

use super::{
    cluster::Cluster,
    conversions::StandardMembership,
    format::entry::{Encoding, write_value},
    machine::MAX_COMMAND_BYTES,
    member_node::MemberNode,
    observed::Observed,
    readers::{Subject, check},
};

impl<C, SM> Cluster<C, SM>
where
    C: StandardMembership<Term = u64, Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    /// Checks a command, replicates it, and returns the answer of the state machine. Use this method instead of the engine's `client_write`.
    ///
    /// # Errors
    /// - `INVALID_ARGUMENT` if the command exceeds [`MAX_COMMAND_BYTES`], if its type cannot read it back, or if another member cannot read it
    /// - `FAILED_PRECONDITION` if this member does not lead, or if members with another program are needed for a majority and do not answer;
    ///   the command can then be sent again
    /// - `UNKNOWN` if the member has lost the leadership or has stopped meanwhile. Only in this case can the command still take effect.
    ///
    /// # Cancel safety
    /// The command can take effect after the future is dropped.
    pub async fn write(&self, command: C::D) -> Result<C::R> {
        // The leader applies what the others will read, and not, for example, a field with `#[serde(skip)]`.
        let command = write_value(&command, Encoding::Cbor, MAX_COMMAND_BYTES, &mut Vec::new());
        let command = command.map_err(|cause| {
            Status::invalid_argument(format!("the command is refused, because {cause}"))
        })?;
        let not_leader = || {
            Status::failed_precondition(format!(
                "member {} does not lead: send the command to the leader",
                self.transport.id()
            ))
        };
        if self.raft.metrics().borrow_watched().running_state.is_err() {
            return Err(not_leader());
        }
        let observed = Observed::of(&self.raft);
        let _approval = match observed.unlike_readers() {
            None => None,
            Some(_) if !self.raft.is_leader() => return Err(not_leader()),
            // The box keeps the future of the usual write small.
            Some(readers) => {
                Some(Box::pin(check(readers, &self.transport, Subject::Command, &command)).await?)
            }
        };
        match self.raft.client_write(command).await {
            Ok(done) => Ok(done.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(not_leader()),
            Err(error) => Err(Status::unknown(format!(
                "the command may or may not take effect: {error}"
            ))),
        }
    }

    /// Returns a channel to the application's services on the current leader, on the connections of the transport.
    ///
    /// Pass the router that this member serves, with its layers. While this member leads, its calls pass that router, so the same rules apply
    /// on the leader as on a follower. In both cases, the caller is the key or certificate of this member.
    ///
    /// Calls wait for an election. They are sent again only if no handler has seen them, or if their method is idempotent. A call that a former
    /// leader does not answer fails with `UNAVAILABLE`.
    ///
    /// # Panics
    /// Panics if the router lacks the service of [`Transport::server`](crate::Transport::server), because it is then not the one that the
    /// other members call.
    #[must_use]
    #[track_caller]
    pub fn leader_channel(&self, router: Router) -> Channel {
        assert!(
            router
                .services()
                .any(|service| service.name == RAFT_SERVICE),
            "pass the whole router that this member serves to `leader_channel`, with the Raft service and the layers; otherwise the leader's \
             own calls would skip its authorization"
        );
        Channel::new(Retry::new().layer(ToLeader {
            cluster: self.clone(),
            router,
            local: Mutex::default(),
        }))
    }
}

struct ToLeader<C> {
    cluster: C,
    router: Router,
    /// The connection to the router, and the identity with which it was opened.
    local: Mutex<Option<(Peer, Channel)>>,
}

impl<C> ToLeader<C> {
    /// Returns the channel to the own router. A member may learn its identity only from the log.
    fn local(&self, own: Peer) -> Channel {
        let mut local = lock(&self.local);
        local.take_if(|(peer, _)| *peer != own);
        let (_, channel) = local.get_or_insert_with(|| {
            let memory = Memory::new(self.router.clone()).join(&ConnectedPeers::new(), own.clone());
            (own, Channel::new(memory))
        });
        channel.clone()
    }
}

impl<C, SM> Dispatch for ToLeader<Cluster<C, SM>>
where
    C: StandardMembership<Term = u64, Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let transport = &self.cluster.transport;
        let patience = transport.config().election_timeout * 4;
        let no_leader = || {
            Status::unavailable(
                "no leader is known: a majority of the members must run and reach each other",
            )
            .with_not_accepted()
        };
        let elected = async {
            loop {
                match self.cluster.leader() {
                    Some(leader) => return leader,
                    None => sleep(POLL).await,
                }
            }
        };
        let leader = timeout(patience, elected).await.map_err(|_| no_leader())?;
        let channel = match transport.peer(leader) {
            Some(peer) => peer.channel()?,
            None if leader == transport.id() => {
                let own = lock(&transport.shared().own).clone();
                self.local(own)
            }
            None => return Err(no_leader()),
        };
        let replaced = async {
            loop {
                // The call itself may have transferred the leadership, so the former leader gets time to answer.
                let was_gone = self.cluster.leader() != Some(leader);
                sleep(patience / 2).await;
                if was_gone && self.cluster.leader() != Some(leader) {
                    return Status::unavailable(format!(
                        "member {leader} no longer leads, and has not answered"
                    ));
                }
            }
        };
        let result = tokio::select! {
            biased;
            response = channel.dispatch(request) => response,
            status = replaced => Err(status),
        };
        if result
            .as_ref()
            .is_err_and(|it| it.code() == Code::Unavailable)
            && let Some(peer) = transport.peer(leader)
        {
            // A leader that has just stopped would use up all attempts. It either sends something again, or counts as gone soon.
            let heard = || [Class::Heartbeat, Class::LogAppend].map(|it| peer.received_at(it));
            let (before, failed) = (heard(), Instant::now());
            while heard() == before
                && self.cluster.leader() == Some(leader)
                && failed.elapsed() < patience
            {
                sleep(POLL).await;
            }
        }
        result
    }
}

const POLL: Duration = Duration::from_millis(20);

const RAFT_SERVICE: &str = "blixard.raft.v1.RaftService";
