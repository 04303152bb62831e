//! The table of paths and callers: a caller reaches either everything that a server has, or nothing.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{
    Channel, Code, Context, Dispatch, Layer, Memory, Peer, Relay, Result, Router, Status,
    Streaming,
    call::{Request, Response},
    codec::Codec,
    connect, iroh_service,
    middleware::{Allow, Authorize, Caller, Next, from_fn},
    peers::{ConnectedPeers, Session},
    reflection::ReflectionClient,
    serve,
    transport::{grpc::GrpcServer, iroh::SecretKey},
};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use super::{
    Login, Safe, Vault, VaultClient, VaultServer, VaultService, on_loopback, public_part, until,
};

#[iroh_service(package = "access.v1")]
trait Backend {
    async fn ping(&self) -> Result<()> {
        Ok(())
    }
}

impl Backend for Safe {}

/// Copies all public fields into a new request.
fn rebuild(old: Request) -> Request {
    let Some(method) = old.method.descriptor() else {
        return old;
    };
    let mut new = Request::new(method, old.codec, old.body);
    (new.metadata, new.deadline) = (old.metadata, old.deadline);
    new
}

/// Returns a router with each kind of service. Its rule goes inside the layer of [`rebuilding`].
fn everything(safe: &Safe) -> Router {
    let backend = Memory::new(BackendServer::new(safe.clone()));
    let router = safe
        .router()
        .add_tonic(tonic_health::server::health_reporter().1);
    router.partial_reflection().fallback(Relay::new(backend))
}

fn rebuilding(router: Router) -> Router {
    router.layer(from_fn(|request: Request, next: Next| {
        next.run(rebuild(request))
    }))
}

const CALLS: [&str; 8] = [
    "unary",
    "large",
    "download",
    "upload",
    "one-way",
    "tonic",
    "fallback",
    "reflection",
];

/// Returns the names of the calls that succeed.
async fn reached(channel: &Channel) -> Vec<&'static str> {
    let vault = VaultClient::new(channel.clone());
    let results = [
        vault.open("a".into()).await.is_ok(),
        vault.open("a".repeat(200_000)).await.is_ok(),
        async { vault.follow().await.ok()?.next().await?.ok() }
            .await
            .is_some(),
        vault.upload(Streaming::from_iter([1, 2])).await.is_ok(),
        {
            vault.knock().await;
            vault.flush().await.is_ok()
        },
        HealthClient::new(channel.clone().into_tonic())
            .check(HealthCheckRequest::default())
            .await
            .is_ok(),
        BackendClient::new(channel.clone()).ping().await.is_ok(),
        ReflectionClient::new(channel.clone())
            .services()
            .await
            .is_ok(),
    ];
    CALLS
        .into_iter()
        .zip(results)
        .filter_map(|(name, is_ok)| is_ok.then_some(name))
        .collect()
}

#[derive(Clone, Copy, Debug)]
enum Policy {
    NoRule,
    Authorize,
    /// A rule that lists methods, one of which is open to all keys, beside a hook that admits everyone.
    Paths,
    OwnLayer,
    Admit,
    Everyone,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    MemberWithTicket,
    MemberWithoutTicket,
    StrangerWithTicket,
    StrangerWithoutTicket,
    RevokedMember,
}

async fn check_over_iroh(policy: Policy, kind: Kind, is_admitted: bool) {
    let (member, safe, offered) = (SecretKey::generate(), Safe::default(), Safe::default());
    let (router, id) = (everything(&safe), member.public());
    let server = match policy {
        Policy::NoRule => on_loopback(rebuilding(router)),
        Policy::Authorize => {
            on_loopback(rebuilding(router.layer(Authorize::new(Allow::peers([id])))))
        }
        Policy::Paths => {
            let rule = move |caller: &Caller<'_>| {
                let is_open =
                    caller.path() == "/access.v1.Vault/Login" && caller.peer().key().is_some();
                let is_listed =
                    !caller.path().starts_with("/blixard.") && *caller.peer() == Peer::from(id);
                (is_open || is_listed)
                    .then_some(())
                    .ok_or_else(|| Status::permission_denied("no"))
            };
            on_loopback(rebuilding(router.layer(Authorize::new(rule)))).admit(async |_| Ok(()))
        }
        Policy::OwnLayer => on_loopback(rebuilding(router.layer(Only(id.into(), ())))),
        Policy::Admit => on_loopback(rebuilding(router)).admit(async move |session: Session| {
            (*session.peer() == Peer::from(id))
                .then_some(())
                .ok_or_else(|| Status::permission_denied("unknown"))
        }),
        Policy::Everyone => on_loopback(rebuilding(router)).allow_everyone(),
    };
    let server = server.spawn().await.unwrap();
    let (key, target) = match kind {
        Kind::MemberWithTicket | Kind::RevokedMember => (member, server.ticket()),
        Kind::MemberWithoutTicket => (member, public_part(&server).ticket()),
        Kind::StrangerWithTicket => (SecretKey::generate(), server.ticket()),
        Kind::StrangerWithoutTicket => (SecretKey::generate(), public_part(&server).ticket()),
    };
    if matches!(kind, Kind::RevokedMember) {
        server.peers().revoke(id, "stolen");
    }
    let mut paths = Vec::new();
    let channel = connect(target)
        .key(key)
        .offer(VaultServer::new(offered.clone()))
        .await;
    if let Ok(channel) = &channel {
        paths = reached(channel).await;
        let knows_names = channel.terminal().codec(VaultService::descriptor()) == Codec::Postcard;
        paths.extend(knows_names.then_some("names"));
    }
    paths.extend((!server.peers().is_empty()).then_some("list"));
    server
        .peers()
        .call_all(async |to| VaultClient::new(to).open("a".into()).await)
        .collect()
        .await;
    paths.extend((offered.count() > 0).then_some("call_all"));

    let all = [&CALLS[..], &["names", "list", "call_all"]].concat();
    assert_eq!(
        paths,
        if is_admitted { all } else { Vec::new() },
        "{policy:?}, {kind:?}"
    );
    assert_eq!(safe.count() > 0, is_admitted, "{policy:?}, {kind:?}");
    server.shutdown().await;
}

#[tokio::test]
async fn a_caller_over_iroh_reaches_everything_or_nothing() {
    let kinds = [
        Kind::MemberWithTicket,
        Kind::MemberWithoutTicket,
        Kind::StrangerWithTicket,
        Kind::StrangerWithoutTicket,
        Kind::RevokedMember,
    ];
    for (policy, admitted) in [
        (Policy::NoRule, [true, false, true, false, false]),
        (Policy::Authorize, [true, true, false, false, false]),
        (Policy::Paths, [true, true, false, false, false]),
        (Policy::OwnLayer, [true, true, false, false, false]),
        (Policy::Admit, [true, true, false, false, false]),
        (Policy::Everyone, [true, true, true, true, false]),
    ] {
        for (kind, is_admitted) in kinds.into_iter().zip(admitted) {
            check_over_iroh(policy, kind, is_admitted).await;
        }
    }
}

#[tokio::test]
async fn a_rule_covers_the_other_transports() {
    let folder = Folder::new("access");
    for is_permitted in [true, false] {
        let safe = Safe::default();
        let rule = move |_: &Caller<'_>| {
            is_permitted
                .then_some(())
                .ok_or_else(|| Status::permission_denied("no"))
        };
        let router = rebuilding(everything(&safe).layer(Authorize::new(rule)));
        let (near, far) = tokio::io::duplex(4096);
        let server = on_loopback(router.clone())
            .allow_everyone()
            .grpc("127.0.0.1:0")
            .local(folder.path().join("socket"))
            .stream(far);
        let server = server.spawn().await.unwrap();
        for (name, channel) in [
            ("gRPC", connect(server.grpc_url().unwrap()).await),
            (
                "local socket",
                connect(server.local_target().unwrap()).await,
            ),
            ("byte stream", connect("stream").stream(near).await),
            ("axum", connect(in_axum(router.clone()).await).await),
            ("own calls", server.connect(server.ticket()).await),
            ("memory", Ok(Channel::new(Memory::new(router)))),
        ] {
            let expected = if is_permitted { &CALLS[..] } else { &[] };
            assert_eq!(reached(&channel.unwrap()).await, expected, "{name}");
            assert_eq!(safe.count() > 0, is_permitted, "{name}");
            assert!(is_permitted || server.peers().is_empty(), "{name}");
        }
        server.shutdown().await;
    }
}

/// Returns the URL of an application that has mounted the router.
pub(super) async fn in_axum(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let application = axum::Router::new().fallback_service(GrpcServer::new(router).into_service());
    tokio::spawn(axum::serve(listener, application).into_future());
    url
}

#[tokio::test]
async fn a_peer_is_listed_after_its_login_and_not_called_once_the_rule_refuses_it() {
    let is_open = Arc::new(AtomicBool::new(true));
    let open = Arc::clone(&is_open);
    let rule = move |caller: &Caller<'_>| {
        let is_logged_in = caller.session()?.get::<Login>().is_some() && open.load(SeqCst);
        let is_permitted = is_logged_in || caller.path() == "/access.v1.Vault/Login";
        is_permitted
            .then_some(())
            .ok_or_else(|| Status::unauthenticated("log in first"))
    };
    let server = on_loopback(Safe::default().router().layer(Authorize::new(rule)))
        .spawn()
        .await
        .unwrap();
    let offered = Safe::default();
    let agent = VaultClient::new(
        connect(server.ticket())
            .offer(offered.router())
            .await
            .unwrap(),
    );
    assert_eq!(
        agent.open("a".into()).await.unwrap_err().code(),
        Code::Unauthenticated
    );
    assert!(server.peers().is_empty());

    agent
        .login(&Context::background(), "Ada".into())
        .await
        .unwrap();
    until(|| !server.peers().is_empty()).await;
    let session = server.peers().sessions().remove(0);
    let channels =
        [session.channel(), server.peers().channel(session.peer())].map(VaultClient::new);
    for device in &channels {
        device.open("a".into()).await.unwrap();
    }
    is_open.store(false, SeqCst);
    let refusal = channels[1].open("a".into()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unauthenticated);
    assert!(channels[0].open("a".into()).await.is_err());
    assert!(server.peers().is_empty());
    assert_eq!(offered.count(), 2);
}

#[tokio::test]
async fn a_rule_that_guards_only_its_own_paths_lists_no_stranger() {
    let member = SecretKey::generate();
    let id = Peer::from(member.public());
    let rule = move |caller: &Caller<'_>| {
        (!caller.path().starts_with("/access.v1.") || *caller.peer() == id)
            .then_some(())
            .ok_or_else(|| Status::permission_denied("no"))
    };
    let router = Safe::default().router().layer(Authorize::new(rule));
    let server = on_loopback(router).spawn().await.unwrap();
    let mut agents = Vec::new();
    for (key, code) in [
        (SecretKey::generate(), Code::PermissionDenied),
        (member, Code::Ok),
    ] {
        let offered = Safe::default();
        let channel = connect(server.ticket())
            .key(key)
            .offer(offered.router())
            .await
            .unwrap();
        assert_eq!(super::outcome(async { Ok(channel.clone()) }).await, code);
        agents.push((offered, channel));
    }
    let calls = server
        .peers()
        .call_all(async |to| VaultClient::new(to).open("a".into()).await);
    calls.collect().await;
    assert_eq!([agents[0].0.count(), agents[1].0.count()], [0, 1]);
}

#[tokio::test]
async fn a_filter_replaces_a_rule_that_needs_metadata() {
    let rule = |caller: &Caller<'_>| {
        caller
            .metadata()
            .get("token")
            .map(drop)
            .ok_or_else(|| Status::unauthenticated("no token"))
    };
    let (peers, offered) = (ConnectedPeers::only(|_| true), Safe::default());
    let server = on_loopback(Router::new().layer(Authorize::new(rule)).peers(&peers))
        .spawn()
        .await
        .unwrap();
    let _agent = connect(server.ticket())
        .offer(offered.router())
        .await
        .unwrap();
    peers
        .call_all(async |to| VaultClient::new(to).open("a".into()).await)
        .collect()
        .await;
    assert_eq!(offered.count(), 1);
}

/// A rule that a user has written as a layer.
struct Only<D>(Peer, D);

impl Layer for Only<()> {
    type Dispatch<D: Dispatch> = Only<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Only<D> {
        Only(self.0.clone(), inner)
    }

    fn is_rule(&self) -> bool {
        true
    }
}

impl<D: Dispatch> Dispatch for Only<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if request.peer != self.0 {
            return Err(Status::permission_denied("no"));
        }
        self.1.dispatch(request).await
    }
}

struct Rebuilding<D>(D);

impl Layer for Rebuilding<()> {
    type Dispatch<D: Dispatch> = Rebuilding<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Rebuilding<D> {
        Rebuilding(inner)
    }
}

impl<D: Dispatch> Dispatch for Rebuilding<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.0.dispatch(rebuild(request)).await
    }
}

#[iroh_service(package = "access.v1", name = "Vault")]
trait Older {
    async fn open(&self, text: u64) -> Result<u64>;
}

#[tokio::test]
async fn a_rebuilt_request_keeps_its_checks_or_is_refused() {
    let (safe, peers) = (Safe::default(), ConnectedPeers::new());
    let list = peers.clone();
    let revoking = from_fn(move |request: Request, next: Next| {
        if request.is_oneway() {
            list.revoke(&request.peer, "revoked within a layer");
        }
        next.run(rebuild(request))
    });
    let server = on_loopback(safe.router().layer(revoking).peers(&peers))
        .spawn()
        .await
        .unwrap();
    let channel = connect(server.ticket()).await.unwrap();
    let status = OlderClient::new(channel.clone()).open(7).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let vault = VaultClient::new(channel);
    vault.knock().await;
    soon(vault.flush()).await.unwrap_err();
    assert_eq!(safe.count(), 0);

    // An inner layer must not hide that an outer one has lost the caller.
    let router = safe
        .router()
        .layer(from_fn(|request: Request, next: Next| next.run(request)))
        .layer(Rebuilding(()));
    let status = VaultClient::new(Memory::new(router))
        .open("a".into())
        .await
        .unwrap_err();
    assert!(status.message().contains("`from_fn`"), "{status}");
    assert_eq!(safe.count(), 0);
}

#[tokio::test]
async fn a_refusal_does_not_tell_whether_a_service_exists() {
    let router = Safe::default()
        .router()
        .layer(Authorize::new(Allow::peers([Peer::Unknown])));
    let server = serve(router).grpc("127.0.0.1:0").spawn().await.unwrap();
    let channel = connect(server.ticket()).await.unwrap();
    let known = VaultClient::new(channel.clone())
        .open("a".into())
        .await
        .unwrap_err();
    let unknown = BackendClient::new(channel).ping().await.unwrap_err();
    assert_eq!(
        (known.code(), known.message()),
        (unknown.code(), unknown.message())
    );
}
