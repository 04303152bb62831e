//! Concurrent calls for one content: each call gets what it asked for, and no call undoes the work of another.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use blixard_rpc::{Code, Result, Streaming, transport::iroh::SecretKey};
use blixard_services::image::{GetResponse, ImageFormat, ImageState, Images, Provider};

use super::node::{MIB, Node, content, finish, hex, in_time, share};

/// Returns a provider that never answers.
fn silent_provider() -> Provider {
    Provider {
        key: hex(SecretKey::generate().public().as_bytes()),
        addresses: vec!["127.0.0.1:9".into()],
        relay: String::new(),
    }
}

async fn get(
    node: &Node,
    name: &str,
    hash: &str,
    format: ImageFormat,
    from: Provider,
) -> Result<Streaming<GetResponse>> {
    let got = node
        .images
        .get(name.into(), hash.into(), format, vec![from]);
    in_time(got).await
}

async fn names(node: &Node) -> Vec<(String, ImageFormat, ImageState)> {
    let images = node.images.list(String::new()).await.unwrap().images;
    let images = images.into_iter();
    images.map(|it| (it.name, it.format, it.state)).collect()
}

#[tokio::test]
async fn a_provider_of_the_second_call_also_serves_the_first() {
    let (a, b) = (Node::new().await, Node::new().await);
    let hash = in_time(a.add_image("base", &content(80, 5 * MIB))).await;
    let raw = ImageFormat::Raw;
    let first = get(&b, "one", &hash, raw, silent_provider()).await.unwrap();
    let second = get(&b, "two", &hash, raw, a.provider()).await.unwrap();
    in_time(finish(second)).await.unwrap();
    in_time(finish(first)).await.unwrap();
    let ready = |name: &str| (name.to_owned(), raw, ImageState::Ready);
    assert_eq!(names(&b).await, [ready("one"), ready("two")]);
}

#[tokio::test]
async fn each_call_has_its_own_format() {
    let a = Node::new().await;
    let mut bytes = content(81, 5 * MIB);
    bytes[..104].fill(0);
    bytes[..4].copy_from_slice(b"QFI\xfb");
    bytes[7] = 3;
    bytes[23] = 16;
    a.write("disk", &bytes);
    let shared = share(&a.images, "disk", "disk", ImageFormat::Qcow2, &[]);
    let hash = in_time(shared).await.unwrap().image.hash;
    let formats = [ImageFormat::Raw, ImageFormat::Qcow2];
    for order in [[0, 1], [1, 0]] {
        let b = Node::new().await;
        let [first, second] = order.map(|it| formats[it]);
        let first = get(&b, "first", &hash, first, silent_provider())
            .await
            .unwrap();
        let second = get(&b, "second", &hash, second, a.provider())
            .await
            .unwrap();
        let mut ended = [in_time(finish(first)).await, in_time(finish(second)).await];
        if order == [1, 0] {
            ended.reverse();
        }
        let [raw, qcow2] = ended;
        assert_eq!(raw.unwrap_err().code(), Code::InvalidArgument);
        let image = qcow2.unwrap().0.image;
        let only = (image.name, ImageFormat::Qcow2, ImageState::Ready);
        assert_eq!(names(&b).await, [only]);
    }
}

#[tokio::test]
async fn content_that_is_shared_here_is_not_fetched() {
    let b = Node::new().await;
    let bytes = content(82, 5 * MIB);
    let hash = blake3::hash(&bytes).to_hex().to_string();
    let got = get(&b, "copy", &hash, ImageFormat::Raw, silent_provider());
    let got = got.await.unwrap();
    in_time(b.add_image("base", &bytes)).await;
    let (done, _) = in_time(finish(got)).await.unwrap();
    assert_eq!(done.image.state, ImageState::Ready);
    assert_eq!(fs::read(b.host.file(&hash).await.unwrap()).unwrap(), bytes);
}

#[tokio::test]
async fn a_failed_fetch_keeps_content_that_was_shared_meanwhile() {
    // The provider permits the first requests, so that the fetch begins. It then blocks until `over` is set, and denies
    // everything afterwards.
    let (asked, over) = (AtomicUsize::new(0), Arc::new(AtomicBool::new(false)));
    let is_over = Arc::clone(&over);
    let may = move |_: &[u8; 32]| {
        let answers = asked.fetch_add(1, Ordering::SeqCst) < 3;
        while !answers && !is_over.load(Ordering::SeqCst) {
            thread::sleep(Duration::from_millis(1));
        }
        answers
    };
    let a = Node::with(|config| config.readers(may)).await;
    let b = Node::new().await;
    let bytes = content(83, 48 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let got = get(&b, "copy", &hash, ImageFormat::Raw, a.provider());
    let got = got.await.unwrap();
    let begun = async {
        while names(&b).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time(begun).await;
    in_time(b.add_image("mine", &bytes)).await;
    over.store(true, Ordering::SeqCst);
    let (done, _) = in_time(finish(got)).await.unwrap();
    assert_eq!(done.image.state, ImageState::Ready);
    let ready = |name: &str| (name.to_owned(), ImageFormat::Raw, ImageState::Ready);
    assert_eq!(names(&b).await, [ready("copy"), ready("mine")]);
    assert_eq!(fs::read(b.host.file(&hash).await.unwrap()).unwrap(), bytes);
}
