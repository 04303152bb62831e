//! [`Members`]: opens the connections of a group, on any transport.

use std::{future::ready, sync::Arc};

#[cfg(feature = "iroh")]
use tokio::sync::OnceCell;

use super::settings::{Address, Settings};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcConnection, GrpcConnector};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{IrohConnection, IrohConnector, IrohPeer};
use crate::{
    call::{Codec, Request, Response},
    connectivity::ChannelState,
    dispatch::{BoxFuture, Channel, Connect, Dispatch},
    method::ServiceDescriptor,
    status::{Result, Status},
};

/// Connector of a group.
pub(super) struct Members {
    pub(super) settings: Settings,
    /// A group without members on iroh opens no UDP socket.
    #[cfg(feature = "iroh")]
    iroh: OnceCell<IrohConnector>,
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
    pub(super) fn single(connector: IrohConnector) -> Arc<Self> {
        Arc::new(Self {
            settings: Settings::default(),
            iroh: connector.into(),
        })
    }

    /// Returns the connector of iroh. The first peers determine its relays.
    #[cfg(feature = "iroh")]
    pub(super) async fn iroh(&self, peers: &[&IrohPeer]) -> Result<&IrohConnector> {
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
                None => self
                    .iroh(&[peer])
                    .await?
                    .connect(peer)
                    .await
                    .map(Member::Iroh),
            },
            #[cfg(feature = "grpc")]
            Address::Grpc(peer) => {
                let connector = self.settings.grpc_connector(peer)?;
                connector.connect(peer).await.map(Member::Grpc)
            }
            Address::Group => Err(Status::internal("only the members of a group are dialled")),
        }
    }

    async fn closed(member: &Member) -> Status {
        match member {
            #[cfg(feature = "iroh")]
            Member::Iroh(connection) => IrohConnector::closed(connection).await,
            #[cfg(feature = "grpc")]
            Member::Grpc(connection) => GrpcConnector::closed(connection).await,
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
            Member::Grpc(connection) => GrpcConnector::max_calls(connection),
            Member::Memory(_) => usize::MAX,
        }
    }

    fn stays_connected(&self) -> bool {
        #[cfg(feature = "iroh")]
        if let Some(connector) = self.iroh.get() {
            return connector.stays_connected();
        }
        self.settings.has_offer()
    }

    #[cfg(feature = "iroh")]
    fn is_silent(member: &Member) -> bool {
        matches!(member, Member::Iroh(connection) if connection.is_silent())
    }
}

/// Connection to one member.
#[derive(Clone)]
pub(super) enum Member {
    #[cfg(feature = "iroh")]
    Iroh(IrohConnection),
    #[cfg(feature = "grpc")]
    Grpc(GrpcConnection),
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
            Self::Grpc(it) => it.$($call)*,
            Self::Memory(it) => it.$($call)*,
        }
    };
}

impl Dispatch for Member {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        forward!(self.dispatch_boxed(request))
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        forward!(self.codec(service))
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        forward!(self.close_channel())
    }

    fn channel_state(&self) -> ChannelState {
        forward!(self.channel_state())
    }
}
