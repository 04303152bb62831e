//! Runs the conformance suite for every transport, with one line each.

use std::{
    any::Any,
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use blixard_harness::limits::{
    CONNECTION_WINDOW_BYTES, DEFAULT_MAX_CALLS, MAX_ARRIVING_BYTES, MAX_CALL_QUEUE_BYTES,
    MAX_LANE_QUEUE_BYTES, MAX_LANES_PER_CONNECTION, MAX_RESPONSE_BYTES, STREAM_WINDOW_BYTES,
};
use blixard_harness::{
    net::{dial_from, endpoint, serve},
    secrets::Secrets,
};
use blixard_rpc::{
    Channel, Memory, Peer, Pool, Relay, Router,
    call::Certificate,
    codec::Codec,
    peers::ConnectedPeers,
    runner::{DualChannel, Prefer},
    testing::conformance::{Connected, Queued, Queues},
    transport::{
        grpc::{ClientTls, Grpc, GrpcConnector, GrpcPeer, GrpcServer, GrpcService, ServerTls},
        iroh::IrohConnector,
    },
};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;

const SEND_BUFFER_BYTES: usize = 64 << 10;

blixard_rpc::conformance!(memory, memory(Codec::Postcard));
blixard_rpc::conformance!(memory_protobuf, memory(Codec::Protobuf));
blixard_rpc::conformance!(iroh, iroh);
blixard_rpc::conformance!(iroh_reverse, iroh_reverse);
blixard_rpc::conformance!(memory_reverse, memory_reverse);
blixard_rpc::conformance!(grpc, grpc);
blixard_rpc::conformance!(grpc_secured, grpc_secured);
blixard_rpc::conformance!(grpc_by_tonic, grpc_by_tonic);
blixard_rpc::conformance!(grpc_in_tonic, grpc_in_tonic);
blixard_rpc::conformance!(relayed, relayed);
blixard_rpc::conformance!(dual, dual);
blixard_rpc::conformance!(dual_without_iroh, dual_without_iroh);
blixard_rpc::conformance!(dual_without_grpc, dual_without_grpc);

fn memory(codec: Codec) -> impl AsyncFnOnce(Router) -> Connected {
    async move |router| Connected {
        channel: Channel::new(Memory::new(router).with_codec(codec)),
        codec,
        client: Peer::Memory,
        ahead_bytes: 0,
        queued: Queued::Nothing(
            "the caller's task runs the handler, and takes each message as it is made",
        ),
        keep: Box::new(()),
    }
}

async fn iroh(router: Router) -> Connected {
    let (server, endpoint) = (serve(router).await, endpoint().await);
    let client = endpoint.id();
    let connection = dial_from(endpoint, &server).await;
    connection
        .hello()
        .await
        .expect("the server sends its hello");
    let (client_side, server_side) = (connection.clone(), server.server().clone());
    Connected {
        channel: Channel::new(connection),
        codec: Codec::Postcard,
        client: Peer::Key(*client.as_bytes()),
        ahead_bytes: STREAM_WINDOW_BYTES as usize,
        queued: Queued::Bytes(Queues {
            limit_bytes: MAX_RESPONSE_BYTES
                + MAX_ARRIVING_BYTES
                + MAX_LANES_PER_CONNECTION * MAX_LANE_QUEUE_BYTES
                + DEFAULT_MAX_CALLS as usize * MAX_CALL_QUEUE_BYTES,
            call_limit_bytes: MAX_CALL_QUEUE_BYTES,
            sent_limit_bytes: MAX_RESPONSE_BYTES,
            received_limit_bytes: MAX_RESPONSE_BYTES,
            client_peak_bytes: Box::new(move || client_side.peak_queued_bytes()),
            server_peak_bytes: Box::new(move || server_side.peak_queued_bytes()),
        }),
        keep: Box::new(server),
    }
}

/// The server calls a client that offers the router.
async fn iroh_reverse(router: Router) -> Connected {
    let peers = ConnectedPeers::new();
    let (hub, endpoint) = (serve(Router::new().peers(&peers)).await, endpoint().await);
    let channel = peers.channel(endpoint.id());
    let agent = blixard_rpc::connect(hub.peer().ticket()).endpoint(endpoint);
    let agent = agent.offer(router).await.expect("the hub answers");
    Connected {
        channel,
        codec: Codec::Postcard,
        client: hub.endpoint().id().into(),
        ahead_bytes: STREAM_WINDOW_BYTES as usize + MAX_CALL_QUEUE_BYTES,
        queued: Queued::Unknown("a channel does not report the queues of its connection"),
        keep: Box::new((hub, agent)),
    }
}

async fn memory_reverse(router: Router) -> Connected {
    let peers = ConnectedPeers::new();
    let agent = Memory::new(Router::new())
        .offer(router)
        .join(&peers, Peer::Key([1; 32]));
    Connected {
        channel: peers.sessions()[0].channel(),
        keep: Box::new(agent),
        ..memory(Codec::Postcard)(Router::new()).await
    }
}

async fn grpc(router: Router) -> Connected {
    let server = GrpcServer::new(router).bind("127.0.0.1:0").await;
    let server = server.expect("loopback can be bound");
    let address = server
        .local_addr()
        .expect("the server listens on an address");
    let connection = GrpcConnector::new().dial(&address.into()).await;
    let connection = connection.expect("the server answers");
    Connected {
        client: Peer::Address(
            connection
                .local_addr()
                .expect("the connection has an address"),
        ),
        ..connected(Channel::new(connection), Box::new(server))
    }
}

/// gRPC, a relay, iroh, another relay, and gRPC again, as with `blixard proxy` and `blixard expose`.
async fn relayed(router: Router) -> Connected {
    let relay = |to: &Connected| Router::new().fallback(Relay::new(to.channel.clone()));
    let last = grpc(router).await;
    let middle = iroh(relay(&last)).await;
    let first = grpc(relay(&middle)).await;
    Connected {
        client: last.client.clone(),
        ahead_bytes: first.ahead_bytes
            + middle.ahead_bytes
            + MAX_CALL_QUEUE_BYTES
            + last.ahead_bytes,
        ..connected(first.channel.clone(), Box::new([first, middle, last]))
    }
}

/// gRPC with mutual TLS.
async fn grpc_secured(router: Router) -> Connected {
    let secrets = Secrets::new();
    let (authority, server, client) = (secrets.authority(), &secrets.server, &secrets.client);
    let tls = ServerTls::mutual(server.certificate(), server.key(), authority);
    let server = GrpcServer::new(router)
        .tls(tls.expect("the certificates are valid"))
        .bind("127.0.0.1:0")
        .await
        .expect("loopback can be bound");
    let address = server
        .local_addr()
        .expect("the server listens on an address");
    let peer: GrpcPeer = format!("https://localhost:{}", address.port())
        .parse()
        .expect("the address is valid");
    let tls = ClientTls::mutual(authority, client.certificate(), client.key());
    let connector = GrpcConnector::new().tls(tls.expect("the certificates are valid"));
    let connection = connector.dial(&peer).await.expect("the server answers");
    Connected {
        client: Peer::Certificate(Certificate::new(client.der(), Vec::new(), None)),
        ..connected(Channel::new(connection), Box::new(server))
    }
}

/// gRPC with tonic's own channel.
async fn grpc_by_tonic(router: Router) -> Connected {
    let server = GrpcServer::new(router).bind("127.0.0.1:0").await;
    let server = server.expect("loopback can be bound");
    let address = server
        .local_addr()
        .expect("the server listens on an address");
    let (channel, client) = tonic_channel(address).await;
    Connected {
        client,
        ..connected(Channel::new(Grpc::new(channel)), Box::new(server))
    }
}

/// gRPC with tonic's own channel and server.
async fn grpc_in_tonic(router: Router) -> Connected {
    let listener = TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("loopback can be bound");
    let address = listener.local_addr().expect("the listener has an address");
    let everything = axum::Router::new().fallback_service(GrpcService::new(router));
    let server = tonic::transport::Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(1024)
        // By default, h2 closes a connection on which twenty calls are cancelled before the server accepts them. On a
        // busy machine, every test that cancels calls would reach that limit.
        .http2_max_pending_accept_reset_streams(Some(1024))
        .add_routes(tonic::service::Routes::from(everything));
    let server = tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let (channel, client) = tonic_channel(address).await;
    Connected {
        client,
        ..connected(Channel::new(Grpc::new(channel)), Box::new(server))
    }
}

fn connected(channel: Channel, keep: Box<dyn Any + Send + Sync>) -> Connected {
    Connected {
        channel,
        codec: Codec::Protobuf,
        client: Peer::Unknown,
        ahead_bytes: STREAM_WINDOW_BYTES as usize + SEND_BUFFER_BYTES,
        queued: Queued::Unknown("h2 does not report the size of its buffers"),
        keep,
    }
}

/// Returns a tonic channel, and the peer as which the server sees its connection.
async fn tonic_channel(server: SocketAddr) -> (tonic::transport::Channel, Peer) {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{server}"))
        .expect("the address is valid")
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    let local = Arc::new(OnceLock::new());
    let seen = Arc::clone(&local);
    let connector = tower::service_fn(move |_: http::Uri| {
        let seen = Arc::clone(&seen);
        async move {
            let stream = TcpStream::connect(server).await?;
            stream.set_nodelay(true)?;
            seen.get_or_init(|| stream.local_addr());
            Ok::<_, std::io::Error>(hyper_util::rt::TokioIo::new(stream))
        }
    });
    let channel = endpoint.connect_with_connector(connector).await;
    let address = local.get().expect("the channel has connected").as_ref();
    let address = *address.expect("the connection has an address");
    (channel.expect("the server answers"), Peer::Address(address))
}

async fn dual(router: Router) -> Connected {
    let (iroh, grpc) = (iroh(router.clone()).await, grpc(router).await);
    Connected {
        channel: Channel::new(DualChannel::new(iroh.channel, grpc.channel)),
        // The codec that both transports support.
        codec: Codec::Protobuf,
        keep: Box::new((iroh.keep, grpc.keep)),
        ..iroh
    }
}

/// A dual channel whose iroh peer does not exist.
async fn dual_without_iroh(router: Router) -> Connected {
    let grpc = grpc(router).await;
    let gone = endpoint().await;
    let address = gone.addr();
    gone.close().await;
    let iroh = Pool::new(IrohConnector::new(endpoint().await)).channel(address.into());
    Connected {
        channel: Channel::new(DualChannel::new(iroh, grpc.channel)),
        ..grpc
    }
}

/// A dual channel whose gRPC server does not exist.
async fn dual_without_grpc(router: Router) -> Connected {
    let iroh = iroh(router).await;
    let closed = TcpListener::bind("127.0.0.1:0").await;
    let closed = closed.expect("loopback can be bound");
    let address = closed.local_addr().expect("the listener has an address");
    drop(closed);
    let grpc = Pool::new(GrpcConnector::new()).channel(address.into());
    Connected {
        channel: Channel::new(DualChannel::preferring(Prefer::Grpc, iroh.channel, grpc)),
        codec: Codec::Protobuf,
        ..iroh
    }
}
