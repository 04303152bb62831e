//! Authorization over iroh and over gRPC with mutual TLS: every method of the VM service, calls of all shapes, and
//! streams whose reader loses its role.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{collections::BTreeMap, fs, path::PathBuf, sync::Arc, time::Duration};

use blixard_harness::{
    folder::Folder,
    net::{endpoint, endpoint_of, soon},
    secrets::{Authority, Signed},
    tools::root,
};
use blixard_rpc::{
    Channel, Code, Context, Dispatch, Result, Router, Status, Streaming,
    call::{Body, Request},
    codec::Codec,
    iroh_service,
    schema::MethodDescriptor,
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcHandle, GrpcPeer, GrpcServer, ServerTls},
        iroh::{IrohConnector, IrohServer, SecretKey, ServerHandle},
    },
};
use blixard_services::{
    auth::{Access, HIDDEN, Peers, Policy, Role},
    health::{HealthService, Reporter},
    raft::RaftService,
    vm::{
        Accelerator, Change, HealthCheck, PortForward, Probe, Qemu, QemuConfig, Vm, VmEvent,
        VmHost, VmState, Vms, VmsClient, VmsService,
    },
};
use blixard_system_tests::nano;
use tokio::sync::Semaphore;

/// A user-defined service. The policy names only some of its methods.
#[iroh_service(package = "access.v1")]
trait Mine {
    async fn forgotten(&self, text: String) -> Result<String>;
    async fn upload(&self, items: Streaming<String>) -> Result<u64>;
    async fn chat(&self, cx: &Context, items: Streaming<String>) -> Result<Streaming<String>>;
    async fn wait(&self, text: String) -> Result<String>;
}

/// Echoes items, and adds a permit for each upload that has begun, and for each beginning and end of a wait.
struct Echo(Arc<Semaphore>);

/// Adds a permit when the handler ends.
struct Ended<'a>(&'a Semaphore);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        self.0.add_permits(1);
    }
}

impl Mine for Echo {
    async fn forgotten(&self, text: String) -> Result<String> {
        Ok(text)
    }
    async fn upload(&self, items: Streaming<String>) -> Result<u64> {
        self.0.add_permits(1);
        Ok(items.collect().await?.len() as u64)
    }
    async fn chat(&self, _: &Context, items: Streaming<String>) -> Result<Streaming<String>> {
        Ok(items)
    }
    async fn wait(&self, _: String) -> Result<String> {
        self.0.add_permits(1);
        let _ended = Ended(&self.0);
        std::future::pending().await
    }
}

/// The VM service with a method that the server does not implement.
#[iroh_service(package = "blixard.vm.v1", name = "VmService")]
trait Newer {
    async fn nothing(&self, text: String) -> Result<String>;
}

/// Names of the callers. Each caller has one key per transport, and the node does not know the key of `stranger`.
const CALLERS: [&str; 5] = ["viewer", "operator", "admin", "node", "stranger"];

/// A node that serves iroh, gRPC with mutual TLS, and gRPC without TLS.
struct Node {
    access: Access,
    uploads: Arc<Semaphore>,
    folder: Folder,
    peers: BTreeMap<String, [u8; 32]>,
    authority: Authority,
    certificates: BTreeMap<&'static str, Signed>,
    keys: BTreeMap<&'static str, SecretKey>,
    iroh: ServerHandle,
    grpc: GrpcHandle,
    plain: GrpcHandle,
    _health: Reporter,
}

impl Node {
    async fn new(name: &str) -> Self {
        let folder = Folder::new(name);
        let authority = Authority::new();
        let keys: BTreeMap<_, _> = CALLERS.map(|it| (it, SecretKey::generate())).into();
        let certificates: BTreeMap<_, _> = CALLERS.map(|it| (it, authority.sign(it))).into();
        let mut peers = BTreeMap::new();
        for name in CALLERS.into_iter().filter(|name| *name != "stranger") {
            peers.insert(format!("{name}.iroh"), *keys[name].public().as_bytes());
            peers.insert(format!("{name}.grpc"), certificates[name].public_key());
        }
        let file = write(&folder, &peers);
        let policy = Policy::new()
            .needs("/access.v1.Mine/Upload", Role::Viewer)
            .needs("/access.v1.Mine/Chat", Role::Viewer)
            .needs("/access.v1.Mine/Wait", Role::Viewer);
        let access = Access::new(Peers::load(file).unwrap(), policy);

        fs::create_dir(folder.path().join("images")).unwrap();
        let guest = root().join("services/guest/nano.elf");
        fs::copy(guest, folder.path().join("images/nano.elf")).unwrap();
        let mut config = QemuConfig::new(folder.path());
        // Where KVM exists but does not work, the detection takes longer than these tests wait.
        config.accelerator = Accelerator::Tcg;
        let qemu = Qemu::open(config).unwrap();
        let host = VmHost::open(folder.path(), qemu).await.unwrap();
        let (health, uploads) = (Reporter::new(), Arc::new(Semaphore::new(0)));
        let router = Router::new()
            .add(host.server())
            .add(health.server())
            .add(MineServer::new(Echo(Arc::clone(&uploads))))
            .layer(access.clone());
        let server = authority.sign("localhost");
        let trusted = authority.pem().as_bytes();
        let tls = ServerTls::mutual(server.certificate(), server.key(), trusted).unwrap();
        let grpc = GrpcServer::new(router.clone()).tls(tls);
        let plain = GrpcServer::new(router.clone());
        Self {
            iroh: IrohServer::new(router).spawn(endpoint().await),
            grpc: grpc.bind("127.0.0.1:0").await.unwrap(),
            plain: plain.bind("127.0.0.1:0").await.unwrap(),
            access,
            uploads,
            folder,
            peers,
            authority,
            certificates,
            keys,
            _health: health,
        }
    }

    /// Returns a channel over iroh, then a channel over gRPC.
    async fn channels(&self, caller: &str) -> [(&'static str, Channel); 2] {
        let endpoint = endpoint_of(self.keys[caller].clone()).await;
        let iroh = IrohConnector::new(endpoint);
        let iroh = soon(iroh.dial(self.iroh.endpoint().addr())).await.unwrap();

        let signed = &self.certificates[caller];
        let trusted = self.authority.pem().as_bytes();
        let tls = ClientTls::mutual(trusted, signed.certificate(), signed.key()).unwrap();
        let port = self.grpc.local_addr().unwrap().port();
        let peer: GrpcPeer = format!("https://localhost:{port}").parse().unwrap();
        let grpc = soon(GrpcConnector::new().tls(tls).dial(&peer))
            .await
            .unwrap();
        [("iroh", Channel::new(iroh)), ("grpc", Channel::new(grpc))]
    }
}

/// Writes the file with these peers. The role of a peer is the part of its name before the dot.
fn write(folder: &Folder, peers: &BTreeMap<String, [u8; 32]>) -> PathBuf {
    let mut text = String::new();
    for (name, key) in peers {
        let key = hex::encode(key);
        let role = name.split('.').next().unwrap();
        text += &format!("[peers.\"{name}\"]\nkey = \"{key}\"\nroles = [\"{role}\"]\n");
    }
    let file = folder.path().join("peers.toml");
    fs::write(&file, text).unwrap();
    file
}

/// Calls a method with an empty message, and reads the first item of the response.
async fn call(channel: &Channel, method: &'static MethodDescriptor) -> Result<()> {
    let request = Request::new(method, Codec::Protobuf, Body::one(bytes::Bytes::new()));
    let answer = async {
        let mut response = channel.dispatch(request).await?;
        response.body.next().await.transpose()
    };
    soon(answer).await.map(drop)
}

fn is_denied(called: &Result<()>) -> bool {
    called
        .as_ref()
        .is_err_and(|status| status.code() == Code::PermissionDenied)
}

#[tokio::test]
async fn each_method_requires_its_role() {
    let node = Node::new("access").await;
    let viewer = [
        "CheckHardware",
        "Get",
        "GetHardware",
        "List",
        "ListHealthChecks",
        "ListSnapshots",
        "Resources",
        "Watch",
    ];
    let admin = [
        "Create",
        "Edit",
        "CreateWithHardware",
        "Delete",
        "Migrate",
        "CancelMigration",
        "RestoreSnapshot",
        "DeleteSnapshot",
    ];
    let nodes = ["Receive", "Carry", "EndMigration"];
    for caller in CALLERS {
        for (transport, channel) in node.channels(caller).await {
            let check = async |method: &'static MethodDescriptor, allowed: bool| {
                let called = call(&channel, method).await;
                let path = method.path;
                assert_eq!(
                    is_denied(&called),
                    !allowed,
                    "{caller} calls {path} over {transport}: {called:?}"
                );
            };
            for method in VmsService::descriptor().methods {
                let allowed = match caller {
                    "viewer" => viewer.contains(&method.name()),
                    "node" => viewer.contains(&method.name()) || nodes.contains(&method.name()),
                    _ if nodes.contains(&method.name()) => false,
                    "operator" => !admin.contains(&method.name()),
                    "admin" => true,
                    _ => false,
                };
                check(method, allowed).await;
            }
            for method in HealthService::descriptor().methods {
                check(method, caller != "stranger").await;
            }
            // The Raft service is not served here. Only nodes learn that, because all other callers are denied first.
            for method in RaftService::descriptor().methods {
                check(method, caller == "node").await;
            }
            // The policy does not mention these methods, and the second one does not exist.
            check(&MineService::descriptor().methods[0], caller == "admin").await;
            check(&NewerService::descriptor().methods[0], caller == "admin").await;
        }
    }
    // A caller without a certificate has no identity.
    let address = node.plain.local_addr().unwrap();
    let plain = soon(GrpcConnector::new().dial(&address.into()))
        .await
        .unwrap();
    for method in VmsService::descriptor().methods {
        assert!(is_denied(&call(&Channel::new(plain.clone()), method).await));
    }
}

fn denied<T>(result: Result<T>) -> Status {
    let Err(status) = result else {
        panic!("the call was not denied");
    };
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    status
}

#[tokio::test]
async fn denied_calls_change_nothing() {
    let node = Node::new("denied").await;
    for (transport, channel) in node.channels("operator").await {
        let vms = VmsClient::new(channel);
        let created = vms.create("web".into(), nano(), Change::default());
        let status = denied(soon(created).await);
        let says = format!(
            "operator.{transport} may not call /blixard.vm.v1.VmService/Create: it needs the role admin, and operator.{transport} has operator"
        );
        assert_eq!(status.message(), says);
        assert!(soon(vms.list(String::new())).await.unwrap().vms.is_empty());
    }
    for (_, channel) in node.channels("stranger").await {
        let client = MineClient::new(channel);
        let status = denied(soon(client.forgotten("a".into())).await);
        assert!(status.message().ends_with("has no role here"), "{status}");
        denied(soon(client.upload(Streaming::from_iter(["a".to_owned()]))).await);
    }
}

/// Reads events until the initial list is complete.
async fn synced(vms: &VmsClient) -> Streaming<blixard_services::vm::WatchResponse> {
    let mut events = soon(vms.watch(None)).await.unwrap();
    while soon(events.next()).await.unwrap().unwrap().event != VmEvent::Synced {}
    events
}

#[tokio::test]
async fn streams_end_when_the_reader_loses_its_role() {
    let mut node = Node::new("revoked").await;
    let mut watched = Vec::new();
    let mut kept = Vec::new();
    for caller in ["viewer", "admin"] {
        for (_, channel) in node.channels(caller).await {
            let (chat, lines) = Streaming::strict_channel(1);
            chat.send("a".to_owned()).await.unwrap();
            let client = MineClient::new(channel.clone());
            let mut answers = soon(client.chat(&Context::background(), lines))
                .await
                .unwrap();
            assert_eq!(soon(answers.next()).await.unwrap().unwrap(), "a");
            // The upload has no answer yet, and would have none until the client ends its stream.
            let (upload, items) = Streaming::strict_channel(1);
            upload.send("a".to_owned()).await.unwrap();
            let uploaded = tokio::spawn(async move { client.upload(items).await });
            soon(node.uploads.acquire()).await.unwrap().forget();
            let events = synced(&VmsClient::new(channel)).await;
            let all = (events, answers, uploaded, chat, upload);
            if caller == "viewer" {
                watched.push(all);
            } else {
                kept.push(all);
            }
        }
    }

    // An invalid file is refused as a whole, and the previous peers stay in force.
    let file = node.folder.path().join("peers.toml");
    let good = fs::read_to_string(&file).unwrap();
    fs::write(&file, good.replacen("viewer", "root", 2)).unwrap();
    Peers::load(&file).unwrap_err();
    let (_, channel) = &node.channels("viewer").await[0];
    synced(&VmsClient::new(channel.clone())).await;

    node.peers.retain(|name, _| !name.starts_with("viewer"));
    let peers = Peers::load(write(&node.folder, &node.peers)).unwrap();
    node.access.replace(peers);
    for (mut events, mut answers, uploaded, _chat, _upload) in watched {
        denied(soon(events.next()).await.unwrap());
        denied(soon(answers.next()).await.unwrap());
        denied(soon(uploaded).await.unwrap());
    }
    denied(soon(VmsClient::new(channel.clone()).list(String::new())).await);

    for (mut events, mut answers, uploaded, chat, upload) in kept {
        chat.send("b".to_owned()).await.unwrap();
        assert_eq!(soon(answers.next()).await.unwrap().unwrap(), "b");
        upload.finish();
        assert_eq!(soon(uploaded).await.unwrap().unwrap(), 1);
        chat.finish();
        assert!(soon(answers.next()).await.is_none());
        let vms = VmsClient::new(node.channels("admin").await[0].1.clone());
        let created = vms.create("web".into(), nano(), Change::default());
        soon(created).await.unwrap();
        let event = soon(events.next()).await.unwrap().unwrap().event;
        assert!(matches!(event, VmEvent::Changed(vm) if vm.name == "web"));
    }
}

/// A handler that has not answered yet could still change something.
#[tokio::test]
async fn a_call_ends_when_the_caller_loses_its_role() {
    let mut node = Node::new("unary").await;
    let mut calls = Vec::new();
    for (_, channel) in node.channels("viewer").await {
        let client = MineClient::new(channel);
        calls.push(tokio::spawn(async move { client.wait("a".into()).await }));
        soon(node.uploads.acquire()).await.unwrap().forget();
    }
    // A change that keeps the role ends no call, and the calls still notice the next change.
    node.access
        .replace(Peers::load(write(&node.folder, &node.peers)).unwrap());
    for (_, channel) in node.channels("operator").await {
        MineClient::new(channel)
            .upload(Streaming::empty())
            .await
            .unwrap();
        soon(node.uploads.acquire()).await.unwrap().forget();
    }
    assert!(!calls.iter().any(tokio::task::JoinHandle::is_finished));
    node.peers.retain(|name, _| !name.starts_with("viewer"));
    let peers = Peers::load(write(&node.folder, &node.peers)).unwrap();
    node.access.replace(peers);
    for call in calls {
        denied(soon(call).await.unwrap());
        // The handler was dropped.
        soon(node.uploads.acquire()).await.unwrap().forget();
    }
}

/// Returns the machine as callers without the role operator see it.
fn redacted(vm: &Vm) -> Vm {
    let mut vm = vm.clone();
    let hidden = || HIDDEN.to_owned();
    vm.spec.kernel.as_mut().unwrap().command_line = hidden();
    vm.reason.as_mut().unwrap().message = hidden();
    for status in &mut vm.health_checks {
        match &mut status.check.probe {
            Probe::Http { path, .. } => *path = hidden(),
            Probe::Console { send, pattern } => (*send, *pattern) = (hidden(), hidden()),
            Probe::Guest { arguments, .. } => *arguments = vec![hidden()],
            probe => panic!("{probe:?} has nothing to hide"),
        }
    }
    vm
}

#[tokio::test]
async fn only_operators_see_texts_that_may_contain_secrets() {
    let mut node = Node::new("hidden").await;
    let admin = VmsClient::new(node.channels("admin").await[0].1.clone());
    let mut spec = nano();
    spec.kernel.as_mut().unwrap().command_line = "password=a".into();
    spec.ports.push(PortForward {
        node_port: 40_001,
        guest_port: 80,
    });
    let created = admin.create("web".into(), spec, Change::default());
    soon(created).await.unwrap();
    let probes = [
        Probe::Http {
            address: "127.0.0.1:40001".into(),
            path: "/?token=b".into(),
        },
        Probe::Console {
            send: "password".into(),
            pattern: "welcome".into(),
        },
        Probe::Guest {
            program: "/bin/login".into(),
            arguments: vec!["password".into()],
        },
    ];
    for (name, probe) in ["http", "console", "guest"].into_iter().zip(probes) {
        let check = HealthCheck {
            name: name.into(),
            probe,
            interval: Duration::ZERO,
            timeout: Duration::ZERO,
            failures: 0,
            successes: 0,
            disabled: false,
        };
        let added = admin.add_health_check("web".into(), check, Change::default());
        soon(added).await.unwrap();
    }
    // The machine fails without its kernel, which gives it a reason.
    fs::remove_file(node.folder.path().join("images/nano.elf")).unwrap();
    soon(admin.start("web".into(), Change::default()))
        .await
        .unwrap();
    let mut events = soon(admin.watch(None)).await.unwrap();
    let original = loop {
        match soon(events.next()).await.unwrap().unwrap().event {
            VmEvent::Changed(vm) if vm.state == VmState::Failed => break *vm,
            _ => {}
        }
    };
    assert_ne!(original, redacted(&original));

    for caller in ["viewer", "node", "operator", "admin"] {
        let expected = match caller {
            "viewer" | "node" => redacted(&original),
            _ => original.clone(),
        };
        for (transport, channel) in node.channels(caller).await {
            let vms = VmsClient::new(channel);
            let (mut events, name) = (soon(vms.watch(None)).await.unwrap(), "web".to_owned());
            let event = soon(events.next()).await.unwrap().unwrap().event;
            let got = soon(vms.get(name.clone())).await.unwrap().vm;
            let listed = soon(vms.list(String::new())).await.unwrap().vms;
            let checks = soon(vms.list_health_checks(name)).await.unwrap();
            assert_eq!(got, expected, "{caller} over {transport}");
            assert_eq!(
                listed,
                std::slice::from_ref(&expected),
                "{caller} over {transport}"
            );
            assert_eq!(checks.health_checks, expected.health_checks);
            assert_eq!(event, VmEvent::Changed(Box::new(expected.clone())));
        }
    }

    // A machine that was read without the role cannot be created again, because its texts would be lost.
    let seen = redacted(&original);
    let copied = admin.create("copy".into(), seen.spec, Change::default());
    let status = soon(copied).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    for status in seen.health_checks {
        let added = admin.add_health_check("web".into(), status.check, Change::default());
        let status = soon(added).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }

    // A stream that continues with fewer permissions shows less from then on.
    let operator = VmsClient::new(node.channels("operator").await[0].1.clone());
    let mut events = synced(&operator).await;
    let key = node.peers.remove("operator.iroh").unwrap();
    node.peers.insert("viewer.former".into(), key);
    let peers = Peers::load(write(&node.folder, &node.peers)).unwrap();
    node.access.replace(peers);
    let disabled = admin.enable_health_check("web".into(), "http".into(), false, Change::default());
    let changed = soon(disabled).await.unwrap().vm;
    let event = soon(events.next()).await.unwrap().unwrap().event;
    assert_eq!(event, VmEvent::Changed(Box::new(redacted(&changed))));
}
