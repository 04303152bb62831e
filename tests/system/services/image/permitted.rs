//! Permissions to fetch images: roles of keys, readers of an image, and direct requests over the content protocol.

use std::{fs, pin::pin};

use blixard_harness::{
    folder::Folder,
    net::{dial_from, endpoint, endpoint_of, serve},
};
use blixard_rpc::{
    Channel, Code, Context, Memory, Pool, Result, Router, Status, Streaming,
    middleware::{Next, from_fn},
    transport::iroh::{ALPN, Endpoint, IrohConnector, IrohPeer, IrohServer, SecretKey},
};
use blixard_services::{
    auth::{Access, Peers, Policy},
    image::{self, ImageFormat, ImageState, Images, ImagesClient, LocateResponse, Provider},
    vm::{
        Change, Disk, DiskFormat, HostConfig, MigrationMode, Qemu, QemuConfig, VmEvent, VmHost,
        VmSpec, VmState, Vms, VmsClient,
    },
};
use futures_util::StreamExt as _;
use iroh::protocol::Router as Protocols;
use iroh_blobs::{
    Hash,
    api::remote::GetProgressItem,
    get::GetError,
    protocol::{ChunkRanges, ERR_PERMISSION, GetRequest, PushRequest},
    store::mem::MemStore,
};
use tokio::sync::watch;

use super::node::{MIB, Node, content, finish, hex, in_time, provider, share, until};

fn access(roles: &[(&SecretKey, &str)]) -> Access {
    Access::new(peers(roles), Policy::new())
}

fn peers(roles: &[(&SecretKey, &str)]) -> Peers {
    let mut file = String::new();
    for (number, (key, role)) in roles.iter().enumerate() {
        let key = hex(key.public().as_bytes());
        file += &format!("[peers.p{number}]\nkey = '{key}'\nroles = ['{role}']\n");
    }
    Peers::parse(&file, "test").unwrap()
}

/// Roles in which only an unrelated key is listed.
fn unrelated_roles() -> Peers {
    peers(&[(&SecretKey::from_bytes(&[7; 32]), "node")])
}

#[tokio::test]
async fn a_key_without_the_role_cannot_fetch_over_any_protocol() {
    let [node, operator] = [SecretKey::generate(), SecretKey::generate()];
    let access = access(&[(&node, "node"), (&operator, "operator")]);
    let a = Node::with(|config| config.access(&access)).await;
    let hash = in_time(a.add_image("base", &content(30, 5 * MIB))).await;
    let with_role = Node::at(Folder::new("image"), node, |config| config).await;
    in_time(with_role.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();

    for key in [operator, SecretKey::generate()] {
        let without = Node::at(Folder::new("image"), key.clone(), |config| config).await;
        let status = in_time(without.get("copy", &hash, &[a.provider()]))
            .await
            .unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        assert!(
            status.message().contains("have them give its key the role"),
            "{status}"
        );
        assert_eq!(without.images.list(String::new()).await.unwrap().images, []);
        assert_eq!(without.cache_bytes(), 0);
        drop(without);

        // Without RPC calls, over the content protocol alone.
        let endpoint = endpoint_of(key).await;
        let address = a.protocols.endpoint().addr();
        let connection = endpoint.connect(address, image::ALPN).await.unwrap();
        let store = MemStore::new();
        let hash = Hash::from_bytes(*blake3::Hash::from_hex(&hash).unwrap().as_bytes());
        let request = GetRequest::blob(hash);
        let got = in_time(
            store
                .remote()
                .execute_get(connection.clone(), request)
                .complete(),
        )
        .await;
        let error: GetError = got.unwrap_err();
        assert_eq!(error.iroh_error_code(), Some(ERR_PERMISSION), "{error:?}");
        // The caller cannot push content to this node either.
        let tag = store.blobs().add_slice("mine").temp_tag().await.unwrap();
        let mine = tag.hash();
        let push = PushRequest::from(GetRequest::blob(mine));
        let _ = in_time(store.remote().execute_push(connection, push).complete()).await;
        let mine = mine.to_hex();
        assert_eq!(a.host.file(&mine).await.unwrap_err().code(), Code::NotFound);
        assert_eq!(a.images.list(String::new()).await.unwrap().images.len(), 1);
    }
}

#[tokio::test]
async fn a_key_that_lost_its_role_cannot_fetch() {
    let node = SecretKey::generate();
    let roles = access(&[(&node, "node")]);
    let a = Node::with(|config| config.access(&roles)).await;
    let hash = in_time(a.add_image("base", &content(31, 5 * MIB))).await;
    roles.replace(unrelated_roles());
    let b = Node::at(Folder::new("image"), node, |config| config).await;
    let status = in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
}

#[tokio::test]
async fn a_key_that_loses_its_role_during_a_fetch_keeps_the_received_part() {
    let node = SecretKey::generate();
    let roles = access(&[(&node, "node")]);
    let a = Node::with(|config| config.access(&roles)).await;
    let bytes = content(35, 96 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let b = Node::at(Folder::new("image"), node.clone(), |config| config).await;
    let got = b.images.get(
        "copy".into(),
        hash.clone(),
        ImageFormat::Raw,
        vec![a.provider()],
    );
    let mut events = in_time(got).await.unwrap();
    in_time(until(&mut events, 1)).await;
    roles.replace(unrelated_roles());
    let status = in_time(finish(events)).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    let image = b.images.describe("copy".into()).await.unwrap().image;
    assert_eq!(image.state, ImageState::Partial);
    assert!(image.here_bytes > 0);

    roles.replace(peers(&[(&node, "node")]));
    let (_, progress) = in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    assert!(progress.sources[0].received_bytes < bytes.len() as u64);
    assert_eq!(fs::read(b.host.file(&hash).await.unwrap()).unwrap(), bytes);
}

/// A peer can request a whole image at once, which takes minutes for a large one.
#[tokio::test]
async fn a_request_ends_when_its_peer_loses_its_role() {
    let node = SecretKey::generate();
    let roles = access(&[(&node, "node")]);
    let a = Node::with(|config| config.access(&roles)).await;
    let bytes = content(39, 96 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let endpoint = endpoint_of(node).await;
    let address = a.protocols.endpoint().addr();
    let connection = endpoint.connect(address, image::ALPN).await.unwrap();
    let store = MemStore::new();
    let hash = Hash::from_bytes(*blake3::Hash::from_hex(&hash).unwrap().as_bytes());
    let request = GetRequest::blob(hash);
    let mut items = pin!(store.remote().execute_get(connection, request).stream());
    let mut received = 0;
    loop {
        match in_time(items.next()).await.unwrap() {
            GetProgressItem::Progress(bytes) => {
                if received == 0 {
                    roles.replace(unrelated_roles());
                }
                received = bytes;
            }
            GetProgressItem::Done(_) => panic!("the whole image was sent"),
            GetProgressItem::Error(_) => break,
        }
    }
    assert!(received > 0 && received < bytes.len() as u64, "{received}");
}

/// Opens the machines of a node. Their disks can be based on its images.
async fn machines(node: &Node, config: HostConfig) -> (VmHost<Qemu>, VmsClient) {
    let folder = node.folder.path();
    let (known, shared) = (node.host.clone(), node.host.clone());
    let find = move |hash: String| {
        let images = known.clone();
        async move { images.file(&hash).await }
    };
    let qemu = QemuConfig::new(folder).bases(find, move |file| shared.shares(file));
    let host = VmHost::open_with(folder, Qemu::open(qemu).unwrap(), config);
    let host = host.await.unwrap();
    let router = Router::new().add(host.server());
    (host, VmsClient::new(Channel::new(Memory::new(router))))
}

/// A node could otherwise read any image by sending a machine that is based on it.
#[tokio::test]
async fn a_machine_is_only_received_from_a_reader_of_its_base_image() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(40, MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    b.write("base", &bytes);
    let share_with = async |reader: String| {
        let readers = [reader];
        let shared = share(&b.images, "base", "base", ImageFormat::Raw, &readers);
        in_time(shared).await.unwrap();
    };
    share_with(hex(SecretKey::generate().public().as_bytes())).await;

    let images = b.host.clone();
    let config = HostConfig::default().readers(move |key, hash| {
        let images = images.clone();
        async move { images.check_reader(key, &hash).await }
    });
    let (receiver, there) = machines(&b, config).await;
    let server = serve(Router::new().add(receiver.server())).await;
    let channel = dial_from(a.protocols.endpoint().clone(), &server).await;
    let channel = Channel::new(channel);
    let config = HostConfig::default().nodes(move |_| Ok(channel.clone()));
    let (_sender, here) = machines(&a, config).await;
    let spec = VmSpec {
        cpus: 1,
        memory_bytes: 32 << 20,
        disks: vec![Disk {
            base: hash.clone(),
            format: DiskFormat::Raw,
            ..Disk::default()
        }],
        ..VmSpec::default()
    };
    let created = here.create("web".into(), spec, Change::default());
    in_time(created).await.unwrap();
    let mut events = here.watch(None).await.unwrap();
    let migrate = || {
        let mode = MigrationMode::Cold;
        here.migrate("web".into(), "b".into(), mode, Change::default())
    };

    in_time(migrate()).await.unwrap();
    let reason = loop {
        match in_time(events.next()).await.unwrap().unwrap().event {
            VmEvent::Changed(vm) if vm.state == VmState::Stopped => break vm.reason.unwrap(),
            VmEvent::Moved(_) => panic!("the sending node is not a reader"),
            _ => {}
        }
    };
    let says = format!("may not read the base image {hash}");
    assert!(reason.message.contains(&says), "{}", reason.message);
    assert!(there.list(String::new()).await.unwrap().vms.is_empty());

    share_with(a.key()).await;
    in_time(migrate()).await.unwrap();
    while !matches!(
        in_time(events.next()).await.unwrap().unwrap().event,
        VmEvent::Moved(_)
    ) {}
    let moved = there.get("web".into()).await.unwrap().vm;
    assert_eq!(moved.spec.disks[0].base, hash);
}

#[tokio::test]
async fn only_the_readers_of_an_image_get_it_from_any_node() {
    let (named, stranger) = (Node::new().await, Node::new().await);
    for with_roles in [false, true] {
        let a = Node::with(|config| {
            if with_roles {
                config.readers(|_| true)
            } else {
                config
            }
        })
        .await;
        a.write("base", &content(32 + u64::from(with_roles), 5 * MIB));
        let readers = [named.key()];
        let shared = share(&a.images, "base", "base", ImageFormat::Raw, &readers);
        let hash = in_time(shared).await.unwrap().image.hash;
        let name = format!("copy{with_roles}");
        let (done, _) = in_time(named.get(&name, &hash, &[a.provider()]))
            .await
            .unwrap();
        assert_eq!(done.image.readers, readers);
        // The node that fetched the image refuses the stranger too, although it gives everything else to every peer.
        for provider in [a.provider(), named.provider()] {
            let status = in_time(stranger.get("copy", &hash, &[provider]))
                .await
                .unwrap_err();
            assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        }
    }
}

/// A node learns the readers of an image from a provider that answers calls. Until then the node gives the image to no
/// one else.
#[tokio::test]
async fn an_image_with_unknown_readers_is_not_passed_on() {
    let (a, b, c) = (Node::new().await, Node::new().await, Node::new().await);
    let hash = in_time(a.add_image("base", &content(36, 5 * MIB))).await;
    // A provider that serves contents, and answers no calls.
    let silent = Protocols::builder(endpoint().await)
        .accept(image::ALPN, a.host.protocol())
        .spawn();
    let silent = provider(&silent.endpoint().addr());
    let (done, _) = in_time(b.get("copy", &hash, &[silent])).await.unwrap();
    assert_eq!(done.image.readers, [b.key()]);
    let status = in_time(c.get("copy", &hash, &[b.provider()]))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
}

#[tokio::test]
async fn the_readers_are_learnt_if_the_content_arrives_first() {
    let (a, b, c) = (Node::new().await, Node::new().await, Node::new().await);
    let hash = in_time(a.add_image("base", &content(39, MIB))).await;
    let (answer, answers) = watch::channel(false);
    let late = from_fn(move |request, next: Next| {
        let answers = *answers.borrow();
        async move {
            if !answers {
                return Err(Status::unavailable("later"));
            }
            next.run(request).await
        }
    });
    let calls = IrohServer::new(
        Router::new()
            .add(a.host.server())
            .layer(late)
            .allow_everyone(),
    );
    let late = Protocols::builder(endpoint().await)
        .accept(ALPN, calls)
        .accept(image::ALPN, a.host.protocol())
        .spawn();
    let from = vec![provider(&late.endpoint().addr())];
    let got = b
        .images
        .get("copy".into(), hash.clone(), ImageFormat::Raw, from);
    let mut events = in_time(got).await.unwrap();
    in_time(until(&mut events, MIB as u64)).await;
    answer.send_replace(true);
    in_time(finish(events)).await.unwrap();
    in_time(c.get("copy", &hash, &[b.provider()]))
        .await
        .unwrap();
}

#[tokio::test]
async fn the_readers_stay_when_a_fetch_resumes_under_another_name() {
    let (a, b, c) = (Node::new().await, Node::new().await, Node::new().await);
    a.write("base", &content(37, 96 * MIB));
    let mut readers = [b.key(), c.key()];
    readers.sort();
    let shared = share(&a.images, "base", "base", ImageFormat::Raw, &readers);
    let hash = in_time(shared).await.unwrap().image.hash;
    let from = vec![a.provider()];
    let got = b
        .images
        .get("one".into(), hash.clone(), ImageFormat::Raw, from);
    let mut events = in_time(got).await.unwrap();
    in_time(until(&mut events, 1)).await;
    drop(events);
    let (done, _) = in_time(b.get("two", &hash, &[a.provider()])).await.unwrap();
    assert_eq!(done.image.readers, readers);
}

/// An image may contain the hash of another image. Permission to read the first does not include the second.
#[tokio::test]
async fn a_hash_inside_an_image_gives_no_access_to_its_content() {
    let a = Node::new().await;
    a.write("secret", &content(38, MIB));
    let readers = [hex(SecretKey::generate().public().as_bytes())];
    let shared = share(&a.images, "secret", "secret", ImageFormat::Raw, &readers);
    let secret = in_time(shared).await.unwrap().image.hash;
    let secret = *blake3::Hash::from_hex(&secret).unwrap().as_bytes();
    let names = in_time(a.add_image("names", &secret.repeat(1024))).await;
    let names = Hash::from_bytes(*blake3::Hash::from_hex(&names).unwrap().as_bytes());

    let address = a.protocols.endpoint().addr();
    let caller = endpoint().await;
    let connection = caller.connect(address, image::ALPN).await.unwrap();
    let store = MemStore::new();
    let ask = async |request: GetRequest| {
        let got = store.remote().execute_get(connection.clone(), request);
        in_time(got.complete()).await
    };
    ask(GetRequest::blob(names)).await.unwrap();
    let child = GetRequest::builder().child(0, ChunkRanges::all());
    for request in [child.build(names), GetRequest::all(names)] {
        let error: GetError = ask(request).await.unwrap_err();
        assert_eq!(error.iroh_error_code(), Some(ERR_PERMISSION), "{error:?}");
    }
    assert!(!store.has(Hash::from_bytes(secret)).await.unwrap());
}

/// Returns the first message of a provider about its content.
async fn first(said: Result<Streaming<LocateResponse>>) -> Result<LocateResponse> {
    said?
        .next()
        .await
        .expect("the provider reports its content")
}

#[tokio::test]
async fn only_permitted_peers_can_locate_and_register_only_themselves() {
    let a = Node::with(|config| config).await;
    let b = Node::new().await;
    let hash = in_time(a.add_image("base", &content(34, MIB))).await;
    let caller = endpoint().await;
    let ask = async |caller: &Endpoint, node: &Node, getting: Option<Provider>| {
        let pool = Pool::new(IrohConnector::new(caller.clone()));
        let peer = IrohPeer::from(node.protocols.endpoint().addr());
        let images = ImagesClient::new(Channel::new(pool.channel(peer)));
        loop {
            let (cx, hash) = (Context::background(), hash.clone());
            match first(images.locate(&cx, hash, getting.clone()).await).await {
                // The connection may have timed out while this process was suspended.
                Err(status) if status.code() == Code::Unavailable => {}
                said => return said,
            }
        }
    };
    let status = in_time(ask(&caller, &a, Some(b.provider())))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    // Calls from the same process have no key.
    let nobody = Context::background();
    let asked = a.images.locate(&nobody, hash.clone(), None).await;
    let status = first(asked).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);

    in_time(b.add_image("base", &content(34, MIB))).await;
    in_time(ask(&caller, &b, Some(b.provider()))).await.unwrap();
    let other = endpoint().await;
    let others = in_time(ask(&other, &b, None)).await.unwrap().others;
    let keys: Vec<String> = others.into_iter().map(|it| it.key).collect();
    assert_eq!(keys, [hex(caller.id().as_bytes())]);
}
