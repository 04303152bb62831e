//! [`Members`]: opens the connections of a group, on any transport.

use std::{future::ready, sync::Arc};

#[cfg(feature = "iroh")]
use tokio::sync::OnceCell;

#[cfg(feature = "iroh")]
use super::settings::Dialler;
use super::settings::{Address, Settings};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{IrohConnection, IrohConnector, IrohPeer};
use crate::{
    call::{Codec, Request, Response},
    connection::ChannelState,
    connection::Destination,
    dispatch::{BoxFuture, Channel, Connect, Dispatch},
    method::ServiceDescriptor,
    runner::is_serving,
    status::{Result, Status},
};
#[cfg(all(feature = "iroh", feature = "testing"))]
use crate::{link::Connection, transport::iroh::SimulatedLink};
#[cfg(feature = "grpc")]
use crate::{
    peers::ServerId,
    transport::grpc::{GrpcConnection, GrpcConnector},
};

/// Connector of a group.
pub(super) struct Members {
    pub(super) settings: Settings,
    /// A group without members on iroh opens no UDP socket.
    #[cfg(feature = "iroh")]
    iroh: OnceCell<Dialler>,
}

impl Members {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            #[cfg(feature = "iroh")]
            iroh: OnceCell::new(),
        }
    }

    /// Returns a connector that dials single peers with `connector`.
    #[cfg(feature = "iroh")]
    pub(super) fn single(connector: Dialler) -> Arc<Self> {
        Arc::new(Self {
            settings: Settings::default(),
            iroh: connector.into(),
        })
    }

    /// Returns the connector of iroh. The first peers determine its relays.
    #[cfg(feature = "iroh")]
    pub(super) async fn iroh(&self, peers: &[&IrohPeer]) -> Result<&Dialler> {
        let create = || Box::pin(self.settings.iroh_connector(peers));
        self.iroh.get_or_try_init(create).await
    }
}

impl Connect for Arc<Members> {
    type Peer = Address;
    type Connection = Member;

    async fn connect(&self, address: &Address) -> Result<Member> {
        match address {
            #[cfg(feature = "iroh")]
            Address::Iroh(peer) => match self.settings.in_memory(peer) {
                Some(channel) => Ok(Member::Memory(channel)),
                None => match self.iroh(&[peer]).await? {
                    Dialler::Iroh(it) => it.connect(peer).await.map(Member::Iroh),
                    #[cfg(feature = "testing")]
                    Dialler::Simulated(it) => it.connect(peer).await.map(Member::Simulated),
                },
            },
            #[cfg(feature = "grpc")]
            Address::Grpc(peer) => {
                let connector = self.settings.grpc_connector(peer)?;
                let connection = connector.connect(peer).await?;
                // Other servers do not name themselves. Their address identifies them, unless a proxy may
                // choose the server by its name.
                let is_address =
                    peer.host() == "localhost" || peer.host().parse::<std::net::IpAddr>().is_ok();
                let address = connection
                    .remote_addr()
                    .filter(|_| is_address && matches!(peer.proxy(), Ok(None)));
                let identity = address.map(|address| {
                    let identity = ServerId::default();
                    identity.set(address);
                    identity
                });
                Ok(Member::Grpc(connection, identity))
            }
            Address::Group => Err(Status::internal("only the members of a group are dialled")),
        }
    }

    async fn closed(member: &Member) -> Status {
        match member {
            #[cfg(feature = "iroh")]
            Member::Iroh(connection) => IrohConnector::closed(connection).await,
            #[cfg(feature = "grpc")]
            Member::Grpc(connection, _) => GrpcConnector::closed(connection).await,
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Member::Simulated(connection) => connection.unfit().await,
            Member::Memory(channel) => {
                let mut states = channel.states();
                while states.next().await.is_some_and(|it| it.is_connected()) {}
                Status::unavailable("the server has closed its connection to itself")
            }
        }
    }

    /// For the pool, a group is a name whose addresses the program sets.
    fn resolve(&self, address: &Address) -> Option<BoxFuture<'static, Result<Vec<Address>>>> {
        (*address == Address::Group).then(|| Box::pin(ready(Ok(Vec::new()))) as _)
    }

    fn max_calls(member: &Member) -> usize {
        match member {
            #[cfg(feature = "iroh")]
            Member::Iroh(connection) => IrohConnector::max_calls(connection),
            #[cfg(feature = "grpc")]
            Member::Grpc(connection, _) => GrpcConnector::max_calls(connection),
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Member::Simulated(connection) => connection.max_calls(),
            Member::Memory(_) => usize::MAX,
        }
    }

    fn is_serving(member: Channel) -> BoxFuture<'static, Option<bool>> {
        Box::pin(is_serving(member))
    }

    fn stays_connected(&self) -> bool {
        #[cfg(feature = "iroh")]
        if let Some(connector) = self.iroh.get() {
            return match connector {
                Dialler::Iroh(it) => it.stays_connected(),
                #[cfg(feature = "testing")]
                Dialler::Simulated(it) => it.offer.is_some(),
            };
        }
        self.settings.has_offer()
    }

    #[cfg(feature = "iroh")]
    fn is_silent(member: &Member) -> bool {
        #[cfg(feature = "testing")]
        if let Member::Simulated(connection) = member {
            return connection.is_silent();
        }
        matches!(member, Member::Iroh(connection) if connection.is_silent())
    }
}

/// Connection to one member.
#[derive(Clone)]
pub(super) enum Member {
    #[cfg(feature = "iroh")]
    Iroh(IrohConnection),
    #[cfg(all(feature = "iroh", feature = "testing"))]
    Simulated(Connection<SimulatedLink>),
    #[cfg(feature = "grpc")]
    Grpc(GrpcConnection, Option<ServerId>),
    /// The member is the server that makes the calls.
    #[cfg_attr(
        not(feature = "iroh"),
        allow(dead_code, reason = "a server knows itself by its key")
    )]
    Memory(Channel),
}

macro_rules! forward {
    ($member:ident.$($call:tt)*) => {
        match $member {
            #[cfg(feature = "iroh")]
            Self::Iroh(it) => it.$($call)*,
            #[cfg(feature = "grpc")]
            Self::Grpc(it, _) => it.$($call)*,
            #[cfg(all(feature = "iroh", feature = "testing"))]
            Self::Simulated(it) => it.$($call)*,
            Self::Memory(it) => it.$($call)*,
        }
    };
}

impl Dispatch for Member {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        #[cfg(feature = "grpc")]
        if let Self::Grpc(connection, identity) = self {
            if request.codec != Codec::Protobuf {
                // This member has joined the group after the call was encoded.
                return Box::pin(ready(Err(Status::wrong_codec(request.method.path()))))
                    as BoxFuture<'_, _>;
            }
            return ServerId::answer(identity.as_ref(), request, |it| {
                connection.dispatch_boxed(it)
            });
        }
        forward!(self.dispatch_boxed(request))
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        forward!(self.codec(service))
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        forward!(self.close_channel())
    }

    fn destination(&self) -> Option<Destination> {
        forward!(self.destination())
    }

    fn channel_state(&self) -> ChannelState {
        forward!(self.channel_state())
    }
}
