//! [`Group`]: one channel to several servers.

use std::{
    collections::HashSet,
    fmt,
    sync::{Arc, atomic::Ordering},
};

use super::{
    address::Address,
    members::Members,
    settings::Settings,
    target::{Target, split},
};
use crate::{
    call::{BoxFuture, Channel, oneway::FlushOnDrop},
    client::pool::{MAX_ADDRESSES, Pool, PooledChannel},
    message::{Result, Status},
    platform::Handle,
    server::peers::Answers,
};

/// Several servers with the same services, over iroh, gRPC or both. Clones share the group.
///
/// The [guide](crate::guide::groups) explains groups.
///
/// # Examples
/// ```
/// # #[cfg(not(feature = "iroh"))] fn main() {}
/// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::{Group, serve, reflection::ReflectionClient};
/// # let router = blixard_rpc::Router::new();
/// # let first = serve(router.clone()).bind("127.0.0.1:0").spawn().await?;
/// # let second = serve(router).bind("127.0.0.1:0").spawn().await?;
/// let group = Group::connect([first.ticket(), second.ticket()]).await?;
///
/// // Calls one member.
/// assert!(ReflectionClient::new(group.channel()).services().await.is_ok());
///
/// // Calls all members.
/// let mut answers = group.call_all(async |to| ReflectionClient::new(to).services().await);
/// assert_eq!(answers.quorum(2).await?.len(), 2);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Group {
    /// Dropped before the connections.
    flush_on_drop: Option<Arc<FlushOnDrop>>,
    members: Arc<Members>,
    pooled: PooledChannel<Arc<Members>>,
    runtime: Handle,
}

impl Group {
    pub(super) fn open(settings: Settings) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            #[cfg(feature = "grpc")]
            if settings.grpc.stream.is_some() {
                return Err(Status::invalid_argument(
                    "a child process or a byte stream cannot be a member of a group",
                ));
            }
            let addresses = parse(&settings, &settings.targets)?;
            if addresses.is_empty() && !settings.is_lazy {
                return Err(Status::invalid_argument(
                    "the group has no members: give at least one ticket, or add `.lazy()` and set \
                     the members later",
                ));
            }
            if settings.other.is_some() {
                return Err(Status::invalid_argument(
                    "`or` joins the two addresses of one server, and cannot be used with a group",
                ));
            }
            let (is_lazy, config) = (settings.is_lazy, settings.pool.unwrap_or_default());
            let members = Members::new(settings);
            #[cfg(feature = "iroh")]
            if let peers @ [_, ..] = &addresses
                .iter()
                .filter_map(Address::iroh)
                .collect::<Vec<_>>()[..]
            {
                members.iroh(peers).await?;
            }
            let pool = Pool::waiting_for_restarts(Arc::clone(&members), config);
            let pooled = pool
                .channel(Address::Group)
                .with_hooks(members.settings.hooks());
            pooled.set_members(addresses);
            if !is_lazy {
                pooled.ready().await?;
            }
            if !is_lazy || members.settings.has_offer() {
                pooled.dial();
            }
            let runtime = Handle::current();
            Ok(Self {
                flush_on_drop: None,
                members,
                pooled,
                runtime,
            })
        })
    }

    pub(super) fn flushing_on_drop(mut self) -> Self {
        self.flush_on_drop = FlushOnDrop::new(self.channel().deliveries.destination());
        self
    }

    /// Returns a channel that sends each call to one member: the less busy of two that are chosen
    /// at random. It avoids members that are down, and sends calls again like any [`Pool`].
    ///
    /// Closing the channel closes the group.
    #[must_use]
    pub fn channel(&self) -> Channel {
        let settings = &self.members.settings;
        let mut channel = settings.around(Channel::new(self.pooled.clone()));
        channel.flush_on_drop.clone_from(&self.flush_on_drop);
        // Closing the group accounts for all its calls, however new the handle is.
        channel.deliveries.own_failures.store(0, Ordering::Relaxed);
        channel
    }

    /// Replaces the members. Calls in flight complete, and members that stay keep their connections.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` and changes nothing if a target is malformed, if two targets name
    /// the same server, or if there are more than 256.
    pub fn set(&self, targets: impl IntoIterator<Item: Target>) -> Result<()> {
        let addresses = parse(&self.members.settings, targets)?;
        let _entered = self.runtime.enter();
        self.pooled.set_members(addresses);
        self.pooled.dial();
        Ok(())
    }

    /// Returns the key or the URL of each member, with a channel to that member alone.
    #[must_use]
    pub fn members(&self) -> Vec<(String, Channel)> {
        let (members, settings) = (self.pooled.members(), &self.members.settings);
        members
            .map(|it| {
                (
                    format!("{:?}", it.peer()),
                    settings.around(Channel::new(it)),
                )
            })
            .collect()
    }

    /// Calls each member once. See [`Answers`].
    pub fn call_all<'a, T: Send + 'a, E: Send + 'a, F>(
        &self,
        call: impl FnOnce(Channel) -> F + Clone + Send + 'a,
    ) -> Answers<'a, String, T, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'a,
    {
        Answers::new(self.members(), call)
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.pooled.members().map(|it| it.peer().clone());
        f.debug_tuple("Group")
            .field(&Vec::from_iter(members))
            .finish()
    }
}

fn parse(settings: &Settings, targets: impl IntoIterator<Item: Target>) -> Result<Vec<Address>> {
    let mut names = HashSet::new();
    let targets = targets
        .into_iter()
        .flat_map(|target| split(&target.to_target()));
    let check = |(number, target): (usize, String)| {
        let problem = match settings.parse(&target) {
            _ if number > MAX_ADDRESSES => format!(
                "a group has at most {MAX_ADDRESSES} members (`MAX_ADDRESSES`); use several \
                 groups, or let the members dial a hub"
            ),
            Ok(address) if names.insert(format!("{address:?}")) => return Ok(address),
            // A quorum would count this server twice.
            Ok(address) => format!("{address:?} is in the group already; remove one of the two"),
            Err(status) => status.message().to_owned(),
        };
        Err(Status::invalid_argument(format!(
            "member {number} of the group: {problem}"
        )))
    };
    (1..)
        .zip(targets.filter(|it| !it.is_empty()))
        .map(check)
        .collect()
}
