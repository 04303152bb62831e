//! [`Members`]: opens the connections of `connect`, to one server or to a group, on any transport.

use std::{future::ready, sync::Arc, time::Duration};

#[cfg(feature = "iroh")]
use tokio::sync::OnceCell;

use super::{address::Address, settings::Settings};
#[cfg(feature = "iroh")]
use crate::transport::{Dial, iroh::IrohPeer};
use crate::{
    CallOptions,
    call::{BoxFuture, Channel, Connect, connection::Answer},
    message::{HEALTH_PROBE, Result, Status},
    setup::migration::probe,
    transport::Member,
};
#[cfg(feature = "grpc")]
use crate::{
    server::peers::ServerId,
    transport::grpc::{GrpcConnector, GrpcPeer},
};

#[derive(Default)]
pub(super) struct Members {
    pub(super) settings: Settings,
    has_offer: bool,
    /// A channel without members on iroh opens no UDP socket.
    #[cfg(feature = "iroh")]
    iroh: OnceCell<Arc<dyn Dial>>,
    /// The connectors without and with TLS. The latter may read the certificates of the system.
    #[cfg(feature = "grpc")]
    grpc: [std::sync::OnceLock<GrpcConnector>; 2],
}

impl Members {
    pub(super) fn new(settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            has_offer: settings.has_offer(),
            settings,
            ..Self::default()
        })
    }

    /// Returns the connector of a single server on iroh.
    #[cfg(feature = "iroh")]
    pub(super) fn over_iroh(dialler: Arc<dyn Dial>, has_offer: bool) -> Arc<Self> {
        Arc::new(Self {
            has_offer,
            iroh: dialler.into(),
            ..Self::default()
        })
    }

    /// Returns the connector of a single server on gRPC.
    #[cfg(feature = "grpc")]
    pub(super) fn over_grpc(connector: GrpcConnector) -> Arc<Self> {
        Arc::new(Self {
            grpc: [connector.clone().into(), connector.into()],
            ..Self::default()
        })
    }

    /// Returns the connector of iroh. The first peers determine its relays.
    #[cfg(feature = "iroh")]
    pub(super) async fn iroh(&self, peers: &[&IrohPeer]) -> Result<&Arc<dyn Dial>> {
        let create = || Box::pin(self.settings.iroh_connector(peers));
        self.iroh.get_or_try_init(create).await
    }

    #[cfg(feature = "grpc")]
    pub(super) fn grpc(&self, peer: &GrpcPeer) -> Result<&GrpcConnector> {
        let known = &self.grpc[usize::from(peer.is_tls())];
        if let Some(connector) = known.get() {
            return Ok(connector);
        }
        let connector = self.settings.grpc_connector(peer)?;
        Ok(known.get_or_init(|| connector))
    }
}

impl Connect for Arc<Members> {
    type Peer = Address;
    type Connection = Member;

    async fn connect(&self, address: &Address) -> Result<Member> {
        match address {
            #[cfg(feature = "iroh")]
            Address::Iroh(peer) => match self.settings.iroh.in_memory(peer) {
                Some(channel) => Ok(Member::InProcess(Arc::new(channel))),
                None => self.iroh(&[peer]).await?.dial(peer).await,
            },
            #[cfg(feature = "grpc")]
            Address::Grpc(peer) => {
                let connection = self.grpc(peer)?.connect(peer).await?;
                // Other servers do not name themselves. Their address identifies them, unless a proxy may
                // choose the server by its name.
                let is_address = crate::platform::text::is_address(peer.host());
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
        member.unfit().await
    }

    fn resolve(&self, address: &Address) -> Option<BoxFuture<'static, Result<Vec<Address>>>> {
        match address {
            #[cfg(feature = "iroh")]
            Address::Iroh(_) => None,
            #[cfg(feature = "grpc")]
            Address::Grpc(peer) => {
                let found = self.grpc(peer).ok()?.resolve(peer)?;
                Some(Box::pin(async {
                    Ok(found.await?.into_iter().map(Address::Grpc).collect())
                }))
            }
            // For the pool, a group is a name whose addresses the program sets.
            Address::Group => Some(Box::pin(ready(Ok(Vec::new())))),
        }
    }

    #[inline]
    fn max_calls(member: &Member) -> usize {
        member.max_calls()
    }

    fn probe(member: Channel, timeout: Duration) -> BoxFuture<'static, Answer> {
        Box::pin(probe(
            member,
            CallOptions::new().metadata(HEALTH_PROBE, "1"),
            timeout,
        ))
    }

    fn stays_connected(&self) -> bool {
        self.has_offer
    }

    fn is_silent(member: &Member) -> bool {
        member.is_silent()
    }
}
