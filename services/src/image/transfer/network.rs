//! [`Net`]: connections to other nodes, to ask for information about an image and to fetch parts of it.

use std::{
    error::Error,
    io, iter,
    net::{IpAddr, SocketAddr},
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use blixard_rpc::{
    Channel, Code, Context, Pool, Status, Streaming,
    transport::iroh::{
        CONNECT_TIMEOUT, FAR_ALPN, IDLE_TIMEOUT, IrohConnector, IrohPeer, KEEP_ALIVE,
    },
};
use futures_util::StreamExt as _;
use iroh::{
    Endpoint, EndpointAddr,
    endpoint::{
        ConnectError, ConnectOptions, ConnectingError, Connection, ConnectionError,
        QuicTransportConfig, TransportErrorCode, VarInt,
    },
};
use iroh_blobs::{
    Hash,
    api::{Store, remote::GetProgressItem},
    get::{GetError, StreamPair, fsm::AtBlobHeaderNextError, fsm::DecodeError},
    protocol::{
        ChunkRanges, ChunkRangesExt as _, ERR_INTERNAL, ERR_LIMIT, ERR_PERMISSION, GetRequest,
    },
};
use tokio::time::timeout;

use super::providers::Providers;
use crate::disk_space;
use crate::image::{
    api::{Images as _, ImagesClient},
    messages::{LocateResponse, Provider},
    validate::{self, Word},
};

/// Connections to other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Net {
    pub(crate) endpoint: Endpoint,
    pool: Pool<IrohConnector>,
    /// Nodes from which images may be fetched. `None` if callers may name any node and address.
    providers: Option<Arc<Providers>>,
}

/// Response of a node to a `Locate` call.
pub(crate) enum Located {
    /// The current information, and the stream with further information.
    Here(Box<LocateResponse>, Streaming<LocateResponse>),
    /// The node does not offer the service. Only a request for the content can show whether the node
    /// has the image.
    Unsupported,
    /// The node has not answered, but may answer a later call.
    Silent,
    Refused(Status),
}

/// Reason why a node did not provide the requested content.
pub(crate) enum Failed {
    /// The received data does not match the hash.
    Lied,
    /// The node does not have the content.
    Missing,
    /// The node denies access.
    Refused(Status),
    Silent(String),
    /// The content could not be stored on this node.
    Local(Status),
}

impl Net {
    pub(crate) fn new(endpoint: Endpoint, providers: Option<Providers>) -> Self {
        let pool = Pool::new(IrohConnector::new(endpoint.clone()));
        Self {
            endpoint,
            pool,
            providers: providers.map(Arc::new),
        }
    }

    /// Returns the addresses of the providers that a caller has named, or an error if it may not name one of them.
    pub(crate) fn select(&self, named: Vec<EndpointAddr>) -> Result<Vec<EndpointAddr>, Status> {
        let Some(providers) = &self.providers else {
            return Ok(named);
        };
        // Callers may name all nodes that have the image. This node does not connect to itself.
        let others = named.into_iter().filter(|it| it.id != self.endpoint.id());
        others.map(|it| providers.select(it)).collect()
    }

    /// Returns the addresses of a provider that another node has reported, or `None` if this node does not fetch images from the provider.
    pub(crate) fn reported(&self, reported: EndpointAddr) -> Option<EndpointAddr> {
        match &self.providers {
            Some(providers) => providers.reported(&reported),
            None => Some(reported),
        }
    }

    pub(crate) fn me(&self) -> Word {
        *self.endpoint.id().as_bytes()
    }

    /// Returns the members of the cluster.
    pub(crate) fn members(&self) -> Vec<EndpointAddr> {
        self.providers.iter().flat_map(|it| it.members()).collect()
    }

    /// Returns the members and the configured providers.
    pub(crate) fn providers(&self) -> Vec<EndpointAddr> {
        self.providers.iter().flat_map(|it| it.all()).collect()
    }

    pub(crate) fn client(&self, address: EndpointAddr) -> ImagesClient {
        ImagesClient::new(Channel::new(self.pool.channel(IrohPeer::from(address))))
    }

    /// Calls `Locate` on another node, and sends the addresses of this node.
    pub(crate) async fn locate(&self, address: &EndpointAddr, hash: Hash) -> Located {
        let images = self.client(address.clone());
        let me: Provider = validate::provider(&self.endpoint.addr());
        let cx = Context::background();
        let asking = async {
            match images.locate(&cx, hash.to_hex(), Some(me)).await {
                Ok(responses) => next_response(responses).await,
                Err(status) => Located::from(status),
            }
        };
        timeout(LOCATE_PATIENCE, asking)
            .await
            .unwrap_or(Located::Silent)
    }

    /// Opens a connection for fetching content.
    pub(crate) async fn dial(&self, address: EndpointAddr) -> Result<Connection, String> {
        let mut options = ConnectOptions::new().with_transport_config(windows());
        // The provider then sends with a congestion control that tolerates loss.
        let is_public = |it: &SocketAddr| match it.ip().to_canonical() {
            IpAddr::V4(ip) => !ip.is_private() && !ip.is_loopback(),
            IpAddr::V6(ip) => !ip.is_unique_local() && !ip.is_loopback(),
        };
        if self
            .endpoint
            .addr()
            .relay_urls()
            .chain(address.relay_urls())
            .next()
            .is_some()
            || address.ip_addrs().any(is_public)
        {
            options = options.with_additional_alpns(vec![FAR_ALPN.to_vec()]);
        }
        let dialling = async {
            let connecting = self
                .endpoint
                .connect_with_opts(address, iroh_blobs::ALPN, options);
            let connecting = connecting.await.map_err(|error| error.to_string())?;
            connecting.await.map_err(|error| error.to_string())
        };
        let dialled = timeout(CONNECT_TIMEOUT, dialling).await;
        dialled.unwrap_or_else(|_| Err("it does not respond".into()))
    }
}

/// Waits for the next message of a `Locate` stream.
pub(crate) async fn next_response(mut responses: Streaming<LocateResponse>) -> Located {
    match responses.next().await {
        Some(Ok(response)) => Located::Here(Box::new(response), responses),
        Some(Err(status)) => Located::from(status),
        None => Located::Silent,
    }
}

impl From<Status> for Located {
    fn from(status: Status) -> Self {
        tracing::debug!(%status, "a node has not reported on an image");
        let refuses_calls =
            iter::successors(status.source(), |&it| it.source()).any(is_unknown_protocol);
        match status.code() {
            Code::PermissionDenied | Code::NotFound => Self::Refused(status),
            code if code == Code::Unimplemented || refuses_calls => Self::Unsupported,
            // The metadata refers callers to gRPC.
            Code::Unavailable if !status.metadata().is_empty() => Self::Unsupported,
            _ => Self::Silent,
        }
    }
}

/// Returns whether the peer does not serve calls at all, like a plain server of iroh-blobs.
fn is_unknown_protocol(error: &(dyn Error + 'static)) -> bool {
    /// RFC 7301, section 3.2.
    const NO_APPLICATION_PROTOCOL: u8 = 120;
    let Some(ConnectError::Connecting {
        source:
            ConnectingError::ConnectionError {
                source: ConnectionError::ConnectionClosed(close),
                ..
            },
        ..
    }) = error.downcast_ref()
    else {
        return false;
    };
    close.error_code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL)
}

/// Fetches the missing parts of a byte range. Returns the duration.
pub(crate) async fn get_piece(
    store: &Store,
    connection: Connection,
    hash: Hash,
    bytes: Range<u64>,
    received: &AtomicU64,
) -> Result<Duration, Failed> {
    let begun = Instant::now();
    let here = store.observe(hash).await;
    if here.is_err() {
        // After a failed write, the store ends observations without a reason. The request that has written knows the reason, such as a
        // full disk, and must end the transfer first.
        tokio::time::sleep(STALL).await;
    }
    let here = here.map_err(|error| Failed::Local(local(&error)))?;
    let missing = ChunkRanges::bytes(bytes) - here.ranges;
    if !missing.is_empty() {
        get(store, connection, hash, missing, received).await?;
    }
    Ok(begun.elapsed())
}

/// Fetches parts of an image, even if they are already stored.
pub(crate) async fn get(
    store: &Store,
    connection: Connection,
    hash: Hash,
    ranges: ChunkRanges,
    received: &AtomicU64,
) -> Result<(), Failed> {
    let request = GetRequest::builder().root(ranges).build(hash);
    // The stream is opened here, because the store would report a lost connection as its own failure.
    let (send, receive) = match timeout(STALL, connection.open_bi()).await {
        Ok(Ok(pair)) => pair,
        Ok(Err(error)) => return Err(Failed::Silent(error.to_string())),
        Err(_) => return Err(Failed::Silent("it does not accept further requests".into())),
    };
    let pair = StreamPair::new(connection.stable_id() as u64, receive, send);
    let mut items = pin!(store.remote().execute_get(pair, request).stream());
    let mut seen = 0;
    loop {
        match timeout(STALL, items.next()).await {
            Ok(Some(GetProgressItem::Progress(bytes))) => {
                received.fetch_add(bytes.saturating_sub(seen), Ordering::Relaxed);
                seen = seen.max(bytes);
            }
            Ok(Some(GetProgressItem::Done(_))) => return Ok(()),
            Ok(Some(GetProgressItem::Error(error))) => return Err(failed(&error)),
            Ok(None) => return Err(Failed::Silent("the connection was lost".into())),
            Err(_) => {
                return Err(Failed::Silent(format!("it sent nothing for {STALL:?}")));
            }
        }
    }
}

fn failed(error: &GetError) -> Failed {
    match error {
        GetError::Decode { source, .. } => match source {
            DecodeError::ParentHashMismatch { .. } | DecodeError::LeafHashMismatch { .. } => {
                return Failed::Lied;
            }
            DecodeError::ChunkNotFound { .. }
            | DecodeError::ParentNotFound { .. }
            | DecodeError::LeafNotFound { .. } => return Failed::Missing,
            _ => {}
        },
        GetError::AtBlobHeaderNext {
            source: AtBlobHeaderNextError::NotFound { .. },
            ..
        } => return Failed::Missing,
        GetError::LocalFailure { .. } | GetError::IrpcSend { .. } => {
            return Failed::Local(local(error));
        }
        _ => {}
    }
    match error.iroh_error_code() {
        Some(ERR_PERMISSION) => Failed::Refused(Status::permission_denied(
            "it denies this node access to the image",
        )),
        Some(ERR_LIMIT) => Failed::Silent("it has too many requests".into()),
        // The node does not have the content or cannot read it.
        Some(ERR_INTERNAL) => Failed::Missing,
        _ => Failed::Silent(format!("{error:#}")),
    }
}

/// Converts an error of the local blob store to a status.
pub(crate) fn local(error: &(dyn Error + 'static)) -> Status {
    let mut next = Some(error);
    let mut text = String::new();
    while let Some(error) = next {
        let is_full = error
            .downcast_ref::<io::Error>()
            .is_some_and(disk_space::is_full);
        let said = error.to_string();
        // Some errors contain the original I/O error only as text.
        if is_full || FULL.iter().any(|code| said.contains(code)) {
            return Status::resource_exhausted(format!(
                "the disk is full: {said}; make room, for example with `blixard trash purge`, nothing was changed"
            ));
        }
        if !text.contains(&said) {
            text.push_str(": ");
            text.push_str(&said);
        }
        next = error.source();
    }
    Status::unavailable(format!("the content of images cannot be stored{text}"))
}

/// Returns the flow control windows for fast connections with a long round trip. The smaller windows of connections
/// for calls would limit their speed.
///
/// The window of a stream is small enough for lossy connections: even if every second packet is lost, a stream has
/// less than the 1024 gaps at which iroh's QUIC implementation closes the connection.
fn windows() -> QuicTransportConfig {
    QuicTransportConfig::builder()
        .stream_receive_window(VarInt::from_u32(2 << 20))
        .receive_window(VarInt::from_u32(32 << 20))
        .keep_alive_interval(KEEP_ALIVE)
        .max_idle_timeout(Some(
            IDLE_TIMEOUT
                .try_into()
                .expect("seconds fit QUIC's time-out"),
        ))
        .build()
}

/// Linux error numbers for a full disk, an exceeded quota and a file that is too large.
const FULL: [&str; 3] = ["os error 28", "os error 122", "os error 27"];
/// Maximum time for which a node may send no data for a request.
const STALL: Duration = Duration::from_secs(8);
/// Maximum duration of a `Locate` call.
const LOCATE_PATIENCE: Duration = Duration::from_secs(5);
