//! Text from a peer cannot add lines to a log: statuses of servers, paths, metadata, reasons for closing a connection, and names in
//! certificates. Each text arrives in a real call, and each event must be one line.

#![cfg(all(feature = "grpc-tls", feature = "iroh"))]
#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    io,
    sync::{Arc, LazyLock},
    time::Duration,
};

use blixard_rpc::{
    Channel, Code, Dispatch as _, Layer as _, Pool, Result, Router, Status,
    call::{Body, Method, Request},
    codec::Codec,
    iroh_service,
    middleware::Retry,
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcPeer, GrpcServer, ServerTls},
        iroh::{ALPN, Endpoint, IrohConnector, IrohServer, SecretKey, presets},
    },
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use tokio::sync::watch;
use tracing_subscriber::EnvFilter;

/// Looks like the end of one event and the beginning of another. The last characters hide the line from a reader.
const FORGED: &str = "gone\n2026-01-01T00:00:00Z ERROR node: forged\r\u{1b}[2K\u{2028}\u{202e}";
/// The same text in a log.
const ESCAPED: &str = r"gone\n2026-01-01T00:00:00Z ERROR node: forged\r\u{1b}[2K\u{2028}\u{202e}";

#[iroh_service(package = "log.v1")]
trait Forger {
    #[rpc(idempotent)]
    async fn fail(&self) -> Result<String>;
    async fn boom(&self) -> Result<String>;
}

struct Handler;

impl Forger for Handler {
    async fn fail(&self) -> Result<String> {
        let mut status = Status::unavailable(FORGED);
        status.metadata_mut().append_bin("forged-bin", FORGED)?;
        Err(status)
    }
    async fn boom(&self) -> Result<String> {
        panic!("{FORGED}")
    }
}

/// The events so far, as `tracing_subscriber` has written them.
static EVENTS: LazyLock<watch::Sender<Vec<String>>> = LazyLock::new(watch::Sender::default);

struct Log;

impl io::Write for Log {
    /// Receives one event at a time.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let event = String::from_utf8_lossy(bytes).into_owned();
        EVENTS.send_modify(|events| events.push(event));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits until an event contains all of these texts.
async fn logged(parts: &[&str]) {
    let mut events = EVENTS.subscribe();
    let found = events.wait_for(|events| {
        let has_all = |event: &String| parts.iter().all(|part| event.contains(part));
        events.iter().any(has_all)
    });
    let found = tokio::time::timeout(Duration::from_secs(10), found).await;
    assert!(found.is_ok(), "no event contains {parts:?}");
}

async fn endpoint() -> Endpoint {
    Endpoint::builder(presets::Minimal)
        .secret_key(SecretKey::generate())
        .alpns(vec![ALPN.to_vec()])
        .clear_ip_transports()
        .bind_addr("127.0.0.1:0")
        .unwrap()
        .bind()
        .await
        .unwrap()
}

/// Calls a method that fails with the forged text, and sends the call again once.
async fn fail_over(channel: Channel) {
    let retry = Retry::new().max_attempts(2).on(Code::Unimplemented);
    let channel = Channel::new(retry.layer(channel));
    let status = ForgerClient::new(channel).fail().await.unwrap_err();
    assert_eq!(status.message(), FORGED);
    // A user's own event.
    tracing::info!(%status, debug = ?status, "a call has failed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_event_is_one_line() {
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_env_filter(EnvFilter::new("blixard_rpc=trace,log::lines=trace"))
        .with_writer(|| Log)
        .init();
    let router = Router::new().add(ForgerServer::new(Handler));

    // Statuses and panics over iroh.
    let server = IrohServer::new(router.clone().allow_everyone()).spawn(endpoint().await);
    let pool = Pool::new(IrohConnector::new(endpoint().await));
    let channel = Channel::new(pool.channel(server.peer()).clone());
    fail_over(channel.clone()).await;
    logged(&["the call is sent again", ESCAPED]).await;
    logged(&["a call has failed", ESCAPED, "forged-bin"]).await;
    let client = ForgerClient::new(channel.clone());
    assert_eq!(client.boom().await.unwrap_err().code(), Code::Unknown);
    logged(&["the handler panicked", ESCAPED]).await;

    // A path.
    let method = &ForgerService::descriptor().methods[0];
    let mut request = Request::new(method, Codec::Protobuf, Body::one(bytes::Bytes::new()));
    request.method = Method::Path(Arc::from(format!("/log.v1.Forger/{FORGED}")));
    tracing::info!(?request, "a call is sent");
    logged(&["a call is sent", ESCAPED]).await;
    let status = channel.dispatch(request).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    tracing::info!(%status, "the method is unknown");
    logged(&["the method is unknown", ESCAPED]).await;

    // A client that closes its connection with a reason.
    let connection = endpoint().await;
    let connection = connection.connect(server.endpoint().addr(), ALPN).await;
    connection.unwrap().close(7_u32.into(), FORGED.as_bytes());
    logged(&["the connection ended", ESCAPED]).await;

    // A server that does the same.
    let closing = endpoint().await;
    let address = closing.addr();
    tokio::spawn(async move {
        while let Some(incoming) = closing.accept().await {
            let connection = incoming.await.unwrap();
            connection.close(7_u32.into(), FORGED.as_bytes());
        }
    });
    let client = ForgerClient::new(pool.channel(address.into()));
    let status = client.boom().await.unwrap_err();
    assert!(status.message().contains("closed with code 7"), "{status}");
    logged(&["the connection takes no new calls", ESCAPED]).await;

    // Statuses over gRPC, to a client whose certificate has the text in its name.
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let authority = CertifiedIssuer::self_signed(authority, key).unwrap();
    let sign = |names: Vec<String>, uri: &str| {
        let mut params = CertificateParams::new(names).unwrap();
        let uri = SanType::URI(uri.try_into().unwrap());
        params.subject_alt_names.push(uri);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = params.signed_by(&key, &authority).unwrap();
        (certificate.pem(), key.serialize_pem())
    };
    let trusted = authority.pem();
    let (certificate, key) = sign(vec!["localhost".to_owned()], "spiffe://server");
    let tls = ServerTls::mutual(certificate.as_bytes(), key.as_bytes(), trusted.as_bytes());
    let server = GrpcServer::new(router).tls(tls.unwrap());
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let (certificate, key) = sign(Vec::new(), "spiffe://a\nERROR node: forged");
    let tls = ClientTls::mutual(trusted.as_bytes(), certificate.as_bytes(), key.as_bytes());
    let port = server.local_addr().unwrap().port();
    let peer: GrpcPeer = format!("https://localhost:{port}").parse().unwrap();
    let connector = GrpcConnector::new().tls(tls.unwrap());
    let connection = connector.dial(&peer).await.unwrap();
    fail_over(Channel::new(connection)).await;
    logged(&["a connection was opened", r"spiffe://a\nERROR node: forged"]).await;

    for event in EVENTS.borrow().iter() {
        let line = event.strip_suffix('\n').unwrap();
        let is_hidden = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{202e}');
        assert!(!line.contains(is_hidden), "{line:?}");
    }
}
