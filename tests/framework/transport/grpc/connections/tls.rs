//! TLS between our clients and servers, and with tonic on either side: trusted certificates, and the identity of a peer.

use std::{
    env,
    net::SocketAddr,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use blixard_harness::{
    folder::Folder,
    net::{endpoint, soon},
    secrets::{Authority, Signed},
};
use blixard_rpc::{
    Channel, Code, Context, Peer, Pool, Result, Router, Status, iroh_service,
    runner::DualChannel,
    transport::{
        grpc::{ClientTls, Grpc, GrpcConfig, GrpcConnector, GrpcPeer, GrpcServer, ServerTls},
        iroh::{IrohConnector, SecretKey},
    },
};
use tokio::{net::TcpListener, task::spawn_blocking};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig};

#[iroh_service(package = "tls.v1")]
trait Who {
    /// Returns the names in the certificate of the peer, and its public key.
    async fn am_i(&self, cx: &Context) -> Result<String>;
}

#[derive(Clone)]
struct Handler;

impl Who for Handler {
    async fn am_i(&self, cx: &Context) -> Result<String> {
        let key = match cx.peer().key() {
            Some(key) => Peer::Key(*key).to_string(),
            None => "none".to_owned(),
        };
        let names = match cx.peer().certificate() {
            Some(certificate) => certificate.names().join(" "),
            None => "anonymous".to_owned(),
        };
        Ok(format!("{names}, key {key}"))
    }
}

fn router() -> Router {
    Router::new().add(WhoServer::new(Handler))
}

fn https(address: SocketAddr) -> GrpcPeer {
    format!("https://localhost:{}", address.port())
        .parse()
        .unwrap()
}

async fn ask(connector: &GrpcConnector, peer: &GrpcPeer) -> Result<String> {
    let connection = connector.dial(peer).await?;
    let client = WhoClient::new(Channel::new(connection));
    client.am_i(&Context::background()).await
}

/// Starts our server on loopback.
async fn serve(tls: ServerTls) -> (SocketAddr, impl Sized) {
    let server = GrpcServer::new(router())
        .tls(tls)
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    (server.local_addr().unwrap(), server)
}

/// Starts tonic's server with the same service.
async fn serve_by_tonic(tls: ServerTlsConfig) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server::builder()
        .tls_config(tls)
        .unwrap()
        .add_service(WhoServer::new(Handler));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

#[tokio::test]
async fn a_client_checks_the_certificate_of_the_server() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let server = authority.sign("localhost");
    let tls = ServerTls::new(server.certificate(), server.key()).unwrap();
    let (address, _server) = serve(tls).await;
    let trusting = |authority: &Authority| {
        let tls = ClientTls::new(authority.pem().as_bytes()).unwrap();
        GrpcConnector::new().tls(tls)
    };
    let answer = soon(ask(&trusting(&authority), &https(address))).await;
    assert_eq!(answer.unwrap(), "anonymous, key none");

    // An IP address is not in the certificate, so the client needs the name to check.
    let by_address: GrpcPeer = format!("https://{address}").parse().unwrap();
    let status = soon(ask(&trusting(&authority), &by_address))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    let named = ClientTls::new(authority.pem().as_bytes()).unwrap();
    let named = GrpcConnector::new().tls(named.server_name("localhost").unwrap());
    soon(ask(&named, &by_address)).await.unwrap();

    // Clients that do not trust the certificate or have no TLS settings get the reason, and their calls were not accepted.
    for (connector, peer, says) in [
        (trusting(&stranger), https(address), "certificate"),
        (GrpcConnector::new(), https(address), "needs TLS"),
    ] {
        let status = soon(ask(&connector, &peer)).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(status.message().contains(says), "{status}");
        assert!(!status.was_accepted());
    }
    let status = soon(ask(&GrpcConnector::new(), &address.into()))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(!status.was_accepted());
}

#[tokio::test]
async fn a_server_knows_the_certificate_of_the_client() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    let (server, client) = (authority.sign("localhost"), authority.sign("node-1"));
    let tls = ServerTls::mutual(
        server.certificate(),
        server.key(),
        authority.pem().as_bytes(),
    );
    let (address, _server) = serve(tls.unwrap()).await;
    let showing = |signed: &Signed| {
        let tls = ClientTls::mutual(
            authority.pem().as_bytes(),
            signed.certificate(),
            signed.key(),
        );
        GrpcConnector::new().tls(tls.unwrap())
    };
    let key = client.public_key();
    let expected = format!("node-1 spiffe://example.org/node-1, key {}", Peer::Key(key));
    let answer = soon(ask(&showing(&client), &https(address))).await;
    assert_eq!(answer.unwrap(), expected);

    // The same with tonic's server, which serves the generated service directly.
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(server.certificate(), server.key()))
        .client_ca_root(Certificate::from_pem(authority.pem()));
    let tonics = serve_by_tonic(tls).await;
    let answer = soon(ask(&showing(&client), &https(tonics))).await;
    assert_eq!(answer.unwrap(), expected);

    // The same with tonic's channel and our server.
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(authority.pem()))
        .identity(Identity::from_pem(client.certificate(), client.key()));
    let endpoint = Endpoint::from_shared(format!("https://localhost:{}", address.port()));
    let endpoint = endpoint.unwrap().tls_config(tls).unwrap();
    let channel = Channel::new(Grpc::new(endpoint.connect().await.unwrap()));
    let answer = soon(async { WhoClient::new(channel).am_i(&Context::background()).await });
    assert_eq!(answer.await.unwrap(), expected);

    // Clients without a certificate, or with a certificate of another authority, are refused.
    let nothing = ClientTls::new(authority.pem().as_bytes()).unwrap();
    let forged = stranger.sign("node-1");
    for connector in [GrpcConnector::new().tls(nothing), showing(&forged)] {
        let status = soon(ask(&connector, &https(address))).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    }
}

/// Counts the calls that reach a server.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicUsize>);

impl Who for Counter {
    async fn am_i(&self, _: &Context) -> Result<String> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(String::new())
    }
}

/// Both certificates are for `localhost` and come from the same authority, as in a cluster on one machine.
#[tokio::test]
async fn an_impostor_with_the_right_name_receives_no_call() {
    let authority = Authority::new();
    let [expected, impostor] = ["localhost"; 2].map(|name| authority.sign(name));
    let counter = Counter::default();
    let calls = || counter.0.load(Ordering::Relaxed);
    let server = GrpcServer::new(Router::new().add(WhoServer::new(counter.clone())))
        .tls(ServerTls::new(impostor.certificate(), impostor.key()).unwrap())
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    let address = server.local_addr().unwrap();
    let connector = GrpcConnector::new().tls(ClientTls::new(authority.pem().as_bytes()).unwrap());
    let (pool, iroh) = (
        Pool::new(connector.clone()),
        Pool::new(IrohConnector::new(endpoint().await)),
    );
    let call = |channel| async move { WhoClient::new(channel).am_i(&Context::background()).await };

    let [required, proved] = [&expected, &impostor].map(|it| Peer::Key(it.public_key()));
    let required = format!("the Ed25519 key {required} is required");
    let proved = format!("the server has the Ed25519 key {proved}");
    // The first address is looked up.
    for peer in [https(address), https(address).at(address)] {
        let peer = peer.key(expected.public_key());
        let away = iroh.channel(SecretKey::generate().public().into());
        let dual = DualChannel::new(away, pool.channel(peer.clone()));
        for refused in [
            soon(ask(&connector, &peer)).await,
            soon(call(Channel::new(pool.channel(peer.clone())))).await,
            soon(call(Channel::new(dual))).await,
        ] {
            let status = refused.unwrap_err();
            assert_eq!(status.code(), Code::Unavailable, "{status}");
            assert!(!status.was_accepted(), "{status}");
            for says in [&*required, &proved, "GrpcPeer::key"] {
                assert!(status.message().contains(says), "{status}");
            }
        }
    }
    assert_eq!(calls(), 0);

    // Only the key was wrong. The pool does not confuse these peers with the previous ones.
    let right = https(address).key(impostor.public_key());
    let either = right.clone().key(expected.public_key());
    for (at, peer) in [https(address), right, either].into_iter().enumerate() {
        // The second connection resumes the TLS session of the first one.
        soon(ask(&connector, &peer)).await.unwrap();
        soon(ask(&connector, &peer)).await.unwrap();
        soon(call(Channel::new(pool.channel(peer)))).await.unwrap();
        assert_eq!(calls(), 3 * (at + 1));
    }
}

#[tokio::test]
async fn a_key_requires_tls() {
    let server = GrpcServer::new(router()).bind("127.0.0.1:0").await.unwrap();
    let peer = GrpcPeer::from(server.local_addr().unwrap());
    soon(ask(&GrpcConnector::new(), &peer)).await.unwrap();
    let status = soon(ask(&GrpcConnector::new(), &peer.key([7; 32]))).await;
    let status = status.unwrap_err();
    assert!(status.message().contains("https"), "{status}");
    assert!(!status.was_accepted());
}

#[tokio::test]
async fn a_stock_server_with_tls_is_called() {
    let authority = Authority::new();
    let server = authority.sign("localhost");
    let identity = Identity::from_pem(server.certificate(), server.key());
    let address = serve_by_tonic(ServerTlsConfig::new().identity(identity)).await;
    let tls = ClientTls::new(authority.pem().as_bytes()).unwrap();
    let answer = soon(ask(&GrpcConnector::new().tls(tls), &https(address))).await;
    assert_eq!(answer.unwrap(), "anonymous, key none");
}

/// The environment of a running process cannot be changed safely, so this test starts itself again with another environment.
#[tokio::test]
async fn the_environment_names_the_roots_of_the_system() {
    const ADDRESS: &str = "BLIXARD_TEST_SERVER";
    if let Ok(address) = env::var(ADDRESS) {
        let Ok(address) = address.parse() else {
            let status = ClientTls::system_roots().unwrap_err();
            assert_eq!(status.code(), Code::FailedPrecondition);
            for says in ["no-such-file", "SSL_CERT_FILE"] {
                assert!(status.message().contains(says), "{status}");
            }
            return;
        };
        let connector = GrpcConnector::new().tls(ClientTls::system_roots().unwrap());
        let answer = soon(ask(&connector, &https(address))).await;
        assert_eq!(answer.unwrap(), "anonymous, key none");
        return;
    }
    let authority = Authority::new();
    let server = authority.sign("localhost");
    let tls = ServerTls::new(server.certificate(), server.key()).unwrap();
    let (address, _server) = serve(tls).await;
    let folder = Folder::new("system-roots");
    let file = folder.path().join("root.pem");
    std::fs::write(&file, authority.pem()).unwrap();
    for (variable, path, address) in [
        ("SSL_CERT_FILE", file, address.to_string()),
        ("SSL_CERT_DIR", folder.path().into(), address.to_string()),
        (
            "SSL_CERT_FILE",
            folder.path().join("no-such-file"),
            "none".into(),
        ),
    ] {
        let mut again = Command::new(env::current_exe().unwrap());
        again
            .args([
                "--exact",
                "transport::grpc::connections::tls::the_environment_names_the_roots_of_the_system",
            ])
            .env_remove("SSL_CERT_FILE")
            .env_remove("SSL_CERT_DIR")
            .env(variable, path)
            .env(ADDRESS, address);
        let output = spawn_blocking(move || again.output()).await.unwrap();
        let output = output.unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{variable}: {said}");
        assert!(said.contains("1 passed"), "{said}");
    }
}

/// Connections with a client certificate do not count against the limit of their address. They have a limit for each certificate.
#[tokio::test]
async fn connections_with_a_certificate_have_a_limit_of_their_own() {
    let authority = Authority::new();
    let server = authority.sign("localhost");
    let tls = ServerTls::mutual(
        server.certificate(),
        server.key(),
        authority.pem().as_bytes(),
    );
    let config = GrpcConfig {
        max_connections_per_address: 1,
        max_connections_per_identity: 2,
        ..GrpcConfig::default()
    };
    let server = GrpcServer::with_config(router(), config).tls(tls.unwrap());
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let peer = https(server.local_addr().unwrap());
    let [one, two] = ["node-1", "node-2"].map(|name| {
        let signed = authority.sign(name);
        let tls = ClientTls::mutual(
            authority.pem().as_bytes(),
            signed.certificate(),
            signed.key(),
        );
        GrpcConnector::new().tls(tls.unwrap())
    });
    let open = async |connector: &GrpcConnector| {
        soon(async {
            let client = WhoClient::new(connector.dial(&peer).await?);
            client.am_i(&Context::background()).await?;
            Ok::<_, Status>(client)
        })
        .await
    };
    let mut held = Vec::new();
    for connector in [&one, &two, &one, &two] {
        held.push(open(connector).await.unwrap());
    }
    for connector in [&one, &two] {
        let status = open(connector).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    }
    held.remove(0);
    soon(async {
        while server.connections() > 3 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    held.push(open(&one).await.unwrap());
    assert_eq!(open(&two).await.unwrap_err().code(), Code::Unavailable);
}
