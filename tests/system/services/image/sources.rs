//! Several providers of one image: a fetch uses all of them, and skips providers that die, send wrong data or lack the
//! image.

use std::{
    fs,
    io::ErrorKind,
    net::{TcpListener, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use blixard_harness::{folder::Folder, net::endpoint};
use blixard_rpc::{Code, transport::iroh::SecretKey};
use blixard_services::{
    auth::{Access, Peers, Policy},
    image::{self, ImageConfig, ImageFormat, Images, Provider, Source, SourceState},
};
use iroh::{
    Endpoint, EndpointAddr,
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler, Router as Protocols},
};

use super::node::{MIB, Node, Process, content, finish, in_time, provider, share, until};

fn source<'a>(sources: &'a [Source], key: &str) -> &'a Source {
    sources.iter().find(|it| it.key == key).unwrap()
}

#[tokio::test]
async fn two_providers_serve_one_fetch() {
    let (a, b, c) = (Node::new().await, Node::new().await, Node::new().await);
    let bytes = content(10, 64 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    in_time(b.add_image("base", &bytes)).await;
    let (_, progress) = in_time(c.get("copy", &hash, &[a.provider(), b.provider()]))
        .await
        .unwrap();
    let total: u64 = progress.sources.iter().map(|it| it.received_bytes).sum();
    assert!(total >= bytes.len() as u64, "{progress:?}");
    assert!(total <= bytes.len() as u64 + (128 << 10), "{progress:?}");
    assert_eq!(fs::read(c.host.file(&hash).await.unwrap()).unwrap(), bytes);
}

#[tokio::test]
async fn a_provider_reports_other_providers() {
    let (a, b, c) = (Node::new().await, Node::new().await, Node::new().await);
    let hash = in_time(a.add_image("base", &content(11, 24 * MIB))).await;
    in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    // The caller named only node a.
    let (_, progress) = in_time(c.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    assert_eq!(
        source(&progress.sources, &b.key()).state,
        SourceState::Giving,
        "{progress:?}"
    );
}

/// Returns a provider as a caller names it if it knows only the key.
fn by_key(provider: &Provider) -> Provider {
    Provider {
        key: provider.key.clone(),
        ..Provider::default()
    }
}

#[tokio::test]
async fn images_come_only_from_configured_providers() {
    let (a, other) = (Node::new().await, Node::new().await);
    let hash = in_time(a.add_image("base", &content(17, MIB))).await;
    let same = in_time(other.add_image("base", &content(17, MIB))).await;
    assert_eq!(hash, same);
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    udp.set_nonblocking(true).unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    tcp.set_nonblocking(true).unwrap();
    let mut elsewhere = a.provider();
    elsewhere.addresses = vec![udp.local_addr().unwrap().to_string()];
    let mut relayed = by_key(&a.provider());
    relayed.relay = format!("http://{}", tcp.local_addr().unwrap());

    let known = [a.provider()];
    let b = Node::limited(|config| config.providers(known.clone())).await;
    for (named, setting) in [
        (other.provider(), "images.providers"),
        (by_key(&other.provider()), "images.providers"),
        (elsewhere, "images.providers"),
        (relayed, "images.relays"),
    ] {
        // One provider that is not configured is enough to refuse the call.
        let got = in_time(b.get("copy", &hash, &[a.provider(), named])).await;
        let status = got.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
        assert!(status.message().contains(setting), "{status}");
    }
    let received = udp.recv_from(&mut [0; 1]).unwrap_err();
    assert_eq!(received.kind(), ErrorKind::WouldBlock);
    let accepted = tcp.accept().unwrap_err();
    assert_eq!(accepted.kind(), ErrorKind::WouldBlock);

    // The address of a configured provider is known. A caller may name it nevertheless, and the node itself as well.
    for provider in [by_key(&a.provider()), a.provider()] {
        let node = Node::limited(|config| config.providers(known.clone())).await;
        let named = [node.provider(), provider];
        in_time(node.get("copy", &hash, &named)).await.unwrap();
    }
}

#[tokio::test]
async fn a_node_fetches_only_from_configured_providers() {
    let a = Node::new().await;
    let hash = in_time(a.add_image("base", &content(18, MIB))).await;
    let access = Access::new(Peers::default(), Policy::new());
    let b = Node::limited(|config| config).await;
    let status = in_time(b.get("copy", &hash, &[a.provider()])).await;
    let status = status.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let edits: [fn(ImageConfig, Provider) -> ImageConfig; 2] = [
        |config, provider| config.providers([provider]),
        |config, _| config.any_provider(),
    ];
    for edit in edits {
        let b = Node::limited(|config| edit(config, a.provider()).access(&access)).await;
        in_time(b.get("copy", &hash, &[a.provider()]))
            .await
            .unwrap();
    }
}

/// A node that fetches an image reports its own addresses, and its providers pass them on.
#[tokio::test]
async fn reported_providers_are_used_only_if_they_are_configured() {
    let (a, b) = (Node::new().await, Node::new().await);
    let hash = in_time(a.add_image("base", &content(19, 24 * MIB))).await;
    in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    let both = [a.provider(), b.provider()];
    for known in [&both[..1], &both] {
        let c = Node::limited(|config| config.providers(known.to_vec())).await;
        let got = in_time(c.get("copy", &hash, &[by_key(&a.provider())])).await;
        let (_, progress) = got.unwrap();
        let mut keys: Vec<_> = progress.sources.iter().map(|it| &it.key).collect();
        let mut expected: Vec<_> = known.iter().map(|it| &it.key).collect();
        keys.sort();
        expected.sort();
        assert_eq!(keys, expected);
    }
}

#[tokio::test]
async fn a_fetch_resumes_from_another_provider_after_a_kill() {
    let folder = Folder::new("image");
    let bytes = content(12, 128 * MIB);
    fs::create_dir_all(folder.path().join("images")).unwrap();
    fs::write(folder.path().join("images/base"), &bytes).unwrap();
    let mut dying = Process::begin(&folder, &SecretKey::generate());
    let shared = share(&dying.images, "base", "base", ImageFormat::Raw, &[]);
    let hash = in_time(shared).await.unwrap().image.hash;
    let getter = Node::new().await;
    let (kept, other) = (Node::new().await, [dying.provider()]);
    let got = getter.images.get(
        "copy".into(),
        hash.clone(),
        ImageFormat::Raw,
        other.to_vec(),
    );
    let mut events = in_time(got).await.unwrap();
    in_time(until(&mut events, 1)).await;
    dying.kill();
    drop(events);
    in_time(kept.add_image("base", &bytes)).await;
    let providers = [dying.provider(), kept.provider()];
    let (done, progress) = in_time(getter.get("copy", &hash, &providers))
        .await
        .unwrap();
    assert!(done.changed);
    assert_eq!(
        fs::read(getter.host.file(&hash).await.unwrap()).unwrap(),
        bytes
    );
    assert_eq!(
        source(&progress.sources, &kept.key()).state,
        SourceState::Giving
    );
    assert_ne!(
        source(&progress.sources, &dying.provider().key).state,
        SourceState::Giving,
        "{progress:?}"
    );
}

#[tokio::test]
async fn a_fetch_continues_when_one_of_two_providers_is_killed() {
    let folder = Folder::new("image");
    let bytes = content(13, 128 * MIB);
    fs::create_dir_all(folder.path().join("images")).unwrap();
    fs::write(folder.path().join("images/base"), &bytes).unwrap();
    let mut dying = Process::begin(&folder, &SecretKey::generate());
    let shared = share(&dying.images, "base", "base", ImageFormat::Raw, &[]);
    let hash = in_time(shared).await.unwrap().image.hash;
    let (kept, getter) = (Node::new().await, Node::new().await);
    in_time(kept.add_image("base", &bytes)).await;
    let providers = vec![dying.provider(), kept.provider()];
    let got = getter
        .images
        .get("copy".into(), hash.clone(), ImageFormat::Raw, providers);
    let mut events = in_time(got).await.unwrap();
    in_time(until(&mut events, 1)).await;
    dying.kill();
    in_time(finish(events)).await.unwrap();
    assert_eq!(
        fs::read(getter.host.file(&hash).await.unwrap()).unwrap(),
        bytes
    );
}

/// Forwards the data of an honest provider, with one flipped bit.
#[derive(Clone, Debug)]
struct Liar {
    endpoint: Endpoint,
    honest: EndpointAddr,
    /// Offset of the flipped bit's byte in each answer.
    at: usize,
    lies: Arc<AtomicU64>,
}

impl ProtocolHandler for Liar {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let honest = self
            .endpoint
            .connect(self.honest.clone(), image::ALPN)
            .await
            .unwrap();
        while let Ok((mut answer, mut asked)) = connection.accept_bi().await {
            let (honest, this) = (honest.clone(), self.clone());
            tokio::spawn(async move {
                let (mut ask, mut answered) = honest.open_bi().await.ok()?;
                ask.write_all(&asked.read_to_end(1 << 20).await.ok()?)
                    .await
                    .ok()?;
                ask.finish().ok()?;
                let mut passed = 0;
                while let Some(chunk) = answered.read_chunk(usize::MAX).await.ok()? {
                    let mut chunk = chunk.to_vec();
                    if (passed..passed + chunk.len()).contains(&this.at) {
                        chunk[this.at - passed] ^= 1;
                        this.lies.fetch_add(1, Ordering::SeqCst);
                    }
                    passed += chunk.len();
                    answer.write_all(&chunk).await.ok()?;
                }
                answer.finish().ok()
            });
        }
        Ok(())
    }
}

struct Lying {
    liar: Liar,
    protocols: Protocols,
}

impl Lying {
    async fn new(node: &Node, at: usize) -> Self {
        let endpoint = endpoint().await;
        let liar = Liar {
            endpoint: endpoint.clone(),
            honest: node.protocols.endpoint().addr(),
            at,
            lies: Arc::default(),
        };
        let protocols = Protocols::builder(endpoint)
            .accept(image::ALPN, liar.clone())
            .spawn();
        Self { liar, protocols }
    }

    fn provider(&self) -> Provider {
        provider(&self.protocols.endpoint().addr())
    }
}

#[tokio::test]
async fn wrong_data_is_refused_and_another_provider_is_used() {
    let a = Node::new().await;
    let bytes = content(14, 8 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    // Offsets in a hash, in the content of the first request, and in the content of a later piece.
    for at in [20, 40_000, 3 * MIB] {
        let (b, lying) = (Node::new().await, Lying::new(&a, at).await);
        // The lying provider is first the only provider.
        let status = in_time(b.get("copy", &hash, &[lying.provider()]))
            .await
            .unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status}");
        assert!(
            status.message().contains("not what was asked for"),
            "{status}"
        );
        assert!(lying.liar.lies.load(Ordering::SeqCst) > 0);

        let providers = [lying.provider(), a.provider()];
        let (_, progress) = in_time(b.get("copy", &hash, &providers)).await.unwrap();
        assert_eq!(
            fs::read(b.host.file(&hash).await.unwrap()).unwrap(),
            bytes,
            "{progress:?}"
        );
    }
}

#[tokio::test]
async fn concurrent_fetches_serve_each_other_and_survive_a_dying_node() {
    let a = Node::new().await;
    let bytes = content(16, 48 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let getters = [Node::new().await, Node::new().await];
    let folder = Folder::new("image");
    let mut dying = Process::begin(&folder, &SecretKey::generate());
    let provider = [a.provider()];
    let begun = dying.images.get(
        "copy".into(),
        hash.clone(),
        ImageFormat::Raw,
        provider.to_vec(),
    );
    let mut begun = in_time(begun).await.unwrap();
    let dies = async {
        in_time(until(&mut begun, 1)).await;
        dying.kill();
    };
    let [one, two] = &getters;
    let (one, two, ()) = tokio::join!(
        in_time(one.get("copy", &hash, &provider)),
        in_time(two.get("copy", &hash, &provider)),
        dies,
    );
    let mut from_a = 0;
    for (got, node) in [one, two].into_iter().zip(&getters) {
        let (_, progress) = got.unwrap();
        from_a += source(&progress.sources, &a.key()).received_bytes;
        let file = node.host.file(&hash).await.unwrap();
        assert_eq!(fs::read(file).unwrap(), bytes);
    }
    assert!(
        from_a < 2 * bytes.len() as u64,
        "the nodes did not share content with each other"
    );
}

#[tokio::test]
async fn an_image_without_providers_is_not_found_and_leaves_nothing() {
    let (a, b, c) = (Node::new().await, Node::new().await, Node::new().await);
    let hash = "5".repeat(64);
    let status = in_time(c.get("copy", &hash, &[a.provider(), b.provider()]))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::NotFound, "{status}");
    assert!(
        status.message().contains("none of 2 nodes has the image"),
        "{status}"
    );
    // Without another provider there is no node to ask.
    for providers in [vec![], vec![c.provider()]] {
        let status = in_time(c.get("copy", &hash, &providers)).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
    assert_eq!(c.images.list(String::new()).await.unwrap().images, []);
    assert_eq!(c.cache_bytes(), 0);
}

#[tokio::test]
async fn two_callers_share_one_fetch_until_the_last_one_leaves() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(15, 96 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let get = |name: &str| {
        b.images.get(
            name.into(),
            hash.clone(),
            ImageFormat::Raw,
            vec![a.provider()],
        )
    };
    let (mut one, mut two) = (get("one").await.unwrap(), get("two").await.unwrap());
    in_time(until(&mut one, 1)).await;
    drop(one);
    // The fetch continues for the second caller.
    in_time(until(&mut two, 16 * MIB as u64)).await;
    let (done, progress) = in_time(finish(two)).await.unwrap();
    assert_eq!(done.image.name, "two");
    let received: u64 = progress.sources.iter().map(|it| it.received_bytes).sum();
    assert!(received <= bytes.len() as u64 + (128 << 10), "{progress:?}");
}
