//! Writes on the leader, and the channel through which other members reach it.

use std::time::Duration;

use blixard_rpc::{
    Channel, Code, Dispatch, Layer as _, Result, Status,
    call::{Request, Response},
    middleware::Retry,
};
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    errors::{ClientWriteError, RaftError},
    storage::RaftStateMachine,
};
use tokio::time::{Instant, sleep, timeout};

use crate::Class;

use super::{
    cluster::Cluster,
    format::entry::{Encoding, write_value},
    machine::MAX_COMMAND_BYTES,
    member_node::MemberNode,
    observed::Observed,
    version::StandardMembership,
};

impl<C, SM> Cluster<C, SM>
where
    C: StandardMembership<Term = u64, Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    /// Checks a command, replicates it, and returns the answer of the state machine. Use this method instead of the engine's `client_write`.
    ///
    /// # Errors
    /// - `INVALID_ARGUMENT` if the command exceeds [`MAX_COMMAND_BYTES`], or if its type cannot read it back
    /// - `FAILED_PRECONDITION` if this member does not lead; the command can then be sent again
    /// - `UNKNOWN` if the member has lost the leadership or has stopped meanwhile. Only in this case can the command still take effect.
    ///
    /// # Cancel safety
    /// The command can take effect after the future is dropped.
    pub async fn write(&self, command: C::D) -> Result<C::R> {
        // The leader applies what the others will read, and not, for example, a field with `#[serde(skip)]`.
        let command = write_value(&command, Encoding::Cbor, MAX_COMMAND_BYTES, &mut Vec::new());
        let command = command
            .and_then(|it| self.check_postcard(&it).map(|()| it))
            .map_err(|cause| {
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
        match self.raft.client_write(command).await {
            Ok(done) => Ok(done.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(not_leader()),
            Err(error) => Err(Status::unknown(format!(
                "the command may or may not take effect: {error}"
            ))),
        }
    }

    /// Checks that a command can reach the members of earlier releases.
    fn check_postcard(&self, command: &C::D) -> Result<(), String> {
        let unframed = Observed::of(&self.raft).progress().unframed.clone();
        let is_member = |id: &u64| {
            self.raft
                .voter_ids()
                .chain(self.raft.learner_ids())
                .any(|it| it == *id)
        };
        let Some(id) = unframed.into_iter().find(is_member) else {
            return Ok(());
        };
        let written = write_value(
            command,
            Encoding::Postcard,
            MAX_COMMAND_BYTES,
            &mut Vec::new(),
        );
        written.map(drop).map_err(|cause| {
            format!("member {id} needs postcard until its upgrade, in which {cause}")
        })
    }

    /// Returns a channel to the application's services on the current leader, on the connections of the transport.
    ///
    /// While this member leads, calls go to `local`, which has the same services, without the layers of the server. Calls wait for an election.
    /// They are sent again only if no handler has seen them, or if their method is idempotent. A call that a former leader does not answer
    /// fails with `UNAVAILABLE`.
    ///
    /// The other members call with the key or certificate of their transport. The services must check their callers themselves.
    #[must_use]
    pub fn leader_channel(&self, local: impl Dispatch) -> Channel {
        Channel::new(Retry::new().layer(ToLeader {
            cluster: self.clone(),
            local: Channel::new(local),
        }))
    }
}

struct ToLeader<C> {
    cluster: C,
    local: Channel,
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
            None if leader == transport.id() => self.local.clone(),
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
