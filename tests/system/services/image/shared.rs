//! The node keeps its own copy of a shared file, and other nodes receive an exact copy.

use std::{fs, time::Duration};

use blixard_rpc::Code;
use blixard_services::image::{ImageFormat, ImageState, Images, ShareEvent};
use futures_util::StreamExt as _;

use super::node::{MIB, Node, content, in_time, share};

#[tokio::test]
async fn a_shared_file_reaches_other_nodes() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(1, 9 * MIB + 17);
    let hash = in_time(a.add_image("base", &bytes)).await;
    assert_eq!(hash, blake3::hash(&bytes).to_hex().as_str());
    // Beside the copy, the store holds hashes: 64 bytes for each 16 KiB, rounded up to blocks of the file system.
    assert!(
        a.cache_bytes() < bytes.len() as u64 + (64 << 10),
        "{}",
        a.cache_bytes()
    );
    let described = a.images.describe("base".into()).await.unwrap().image;
    assert_eq!(described.state, ImageState::Ready);
    assert_eq!(described.file, "base");
    assert_eq!(described.size_bytes, bytes.len() as u64);

    let (done, progress) = in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    assert!(done.changed);
    assert_eq!(done.image.state, ImageState::Ready);
    assert_eq!(done.image.here_bytes, bytes.len() as u64);
    assert_eq!(done.image.file, "");
    assert_eq!(progress.total_bytes, bytes.len() as u64);
    let file = b.host.file(&hash).await.unwrap();
    assert_eq!(fs::read(file).unwrap(), bytes);
    assert!(b.cache_bytes() < bytes.len() as u64 + (64 << 10));

    // Fetching the same content again, or under another name, transfers nothing.
    let (done, _) = in_time(b.get("copy", &hash, &[])).await.unwrap();
    assert!(!done.changed);
    let (done, _) = in_time(b.get("other", &hash, &[])).await.unwrap();
    assert!(done.changed);
    let again = in_time(a.share("base", "base")).await.unwrap();
    assert!(!again.changed);
    assert_eq!(again.image.hash, hash);

    let list = b.images.list(String::new()).await.unwrap();
    let names: Vec<_> = list.images.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["copy", "other"]);
    assert_eq!(list.cached_bytes, bytes.len() as u64);
}

#[tokio::test]
async fn records_and_contents_survive_a_restart() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(2, 5 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    let keys = [
        a.protocols.endpoint().secret_key().clone(),
        b.protocols.endpoint().secret_key().clone(),
    ];
    let folders = [in_time(a.end()).await, in_time(b.end()).await];
    let [key_a, key_b] = keys;
    let [folder_a, folder_b] = folders;
    let a = in_time(Node::at(folder_a, key_a, |config| config.readers(|_| true))).await;
    let b = in_time(Node::at(folder_b, key_b, |config| config.readers(|_| true))).await;
    for (node, name) in [(&a, "base"), (&b, "copy")] {
        let image = node.images.describe(name.into()).await.unwrap().image;
        assert_eq!(image.state, ImageState::Ready);
        assert_eq!(image.hash, hash);
        let file = node.host.file(&hash).await.unwrap();
        assert_eq!(fs::read(file).unwrap(), bytes);
    }
    // A third node can fetch from both.
    let c = Node::new().await;
    in_time(c.get("third", &hash, &[a.provider(), b.provider()]))
        .await
        .unwrap();
}

#[tokio::test]
async fn the_image_does_not_depend_on_its_file() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(6, 5 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    a.write("base", &content(7, 5 * MIB));
    // Different content needs another name.
    let status = in_time(a.share("base", "base")).await.unwrap_err();
    assert_eq!(status.code(), Code::AlreadyExists, "{status}");
    fs::remove_file(a.folder.path().join("images/base")).unwrap();
    in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
    for node in [a, b] {
        assert_eq!(
            fs::read(node.host.file(&hash).await.unwrap()).unwrap(),
            bytes
        );
    }
}

#[tokio::test]
async fn a_damaged_copy_is_not_used_until_it_is_shared_again() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(3, 6 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let (copy, mut damaged) = (a.host.file(&hash).await.unwrap(), bytes.clone());
    damaged[5 * MIB] ^= 1;
    // A decaying disk does not change the time of modification.
    let modified = copy.metadata().unwrap().modified().unwrap();
    fs::write(&copy, damaged).unwrap();
    fs::File::open(&copy)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    assert_eq!(
        a.host.back_up(&hash).await.unwrap_err().code(),
        Code::DataLoss
    );
    let status = a.host.file(&hash).await.unwrap_err();
    assert_eq!(status.code(), Code::DataLoss, "{status}");
    let image = a.images.describe("base".into()).await.unwrap().image;
    assert_eq!(image.state, ImageState::Changed);
    assert!(a.host.survey().await.unwrap()[0].contains("base is damaged"));
    let status = in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::NotFound, "{status}");

    let done = in_time(a.share("base", "base")).await.unwrap();
    assert_eq!(done.image.state, ImageState::Ready);
    assert_eq!(fs::read(copy).unwrap(), bytes);
    in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
}

#[tokio::test]
async fn files_that_are_no_whole_disks_are_refused() {
    let node = Node::new().await;
    // The table of this qcow2 file lies beyond its end.
    let mut truncated = vec![0; 4096];
    truncated[..8].copy_from_slice(b"QFI\xfb\0\0\0\x03");
    (truncated[23], truncated[39], truncated[45]) = (16, 1, 3);
    for (start, format, why) in [
        (&truncated[..], ImageFormat::Qcow2, "is truncated"),
        (b"\xfd7zXZ\0", ImageFormat::Raw, "unpack it first"),
        (b"conectix", ImageFormat::Raw, "another hypervisor"),
        (b"<!DOCTYPE html>", ImageFormat::Raw, "a web page"),
    ] {
        node.write("file", &[start, &[0; 4096]].concat());
        let status = in_time(share(&node.images, "file", "file", format, &[]))
            .await
            .unwrap_err();
        assert!(status.message().contains(why), "{status}");
    }
}

#[tokio::test]
async fn removing_a_name_keeps_the_shared_file() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(4, 5 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    in_time(b.get("one", &hash, &[a.provider()])).await.unwrap();
    in_time(b.get("two", &hash, &[])).await.unwrap();
    let remove = |name: &str, hash: &str| b.images.remove(name.into(), hash.into());
    let status = remove("one", &"0".repeat(64)).await.unwrap_err();
    assert_eq!(status.code(), Code::Aborted);
    assert!(remove("one", &hash).await.unwrap().changed);
    assert!(!remove("one", "").await.unwrap().changed);
    // The other name still refers to the content.
    assert!(b.cache_bytes() >= bytes.len() as u64);
    assert!(remove("two", "").await.unwrap().changed);
    assert_eq!(b.cache_bytes(), 0);
    assert_eq!(b.host.file(&hash).await.unwrap_err().code(), Code::NotFound);

    // The content can be fetched again.
    in_time(b.get("one", &hash, &[a.provider()])).await.unwrap();
    assert_eq!(fs::read(b.host.file(&hash).await.unwrap()).unwrap(), bytes);

    assert!(
        a.images
            .remove("base".into(), String::new())
            .await
            .unwrap()
            .changed
    );
    assert_eq!(
        fs::read(a.folder.path().join("images/base")).unwrap(),
        bytes
    );
    let c = Node::new().await;
    let status = in_time(c.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::NotFound, "{status}");
}

#[tokio::test]
async fn a_qcow2_file_keeps_its_format() {
    let (a, b) = (Node::new().await, Node::new().await);
    let mut bytes = content(5, 5 * MIB);
    bytes[..104].fill(0);
    bytes[..4].copy_from_slice(b"QFI\xfb");
    bytes[7] = 3;
    bytes[23] = 16;
    bytes[28] = 1;
    a.write("disk.qcow2", &bytes);
    let shared = share(&a.images, "disk", "disk.qcow2", ImageFormat::Qcow2, &[]);
    let hash = in_time(shared).await.unwrap().image.hash;
    // The requested format does not match the content.
    let status = in_time(b.get("disk", &hash, &[a.provider()]))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    assert!(
        status.message().contains("is a qcow2, and not raw"),
        "{status}"
    );
    assert_eq!(b.images.list(String::new()).await.unwrap().images, []);
    assert_eq!(b.cache_bytes(), 0);
    let got = b
        .images
        .get("disk".into(), hash, ImageFormat::Qcow2, vec![a.provider()]);
    let (done, _) = in_time(async { super::node::finish(got.await?).await })
        .await
        .unwrap();
    assert_eq!(done.image.format, ImageFormat::Qcow2);
}

#[tokio::test]
async fn files_are_read_in_turn_and_reading_ends_with_the_call() {
    const MAX_READS: usize = 2;
    let node = Node::new().await;
    // Reading so many zeros takes minutes.
    let path = node.write("large", &[]);
    fs::File::create(&path).unwrap().set_len(1 << 36).unwrap();
    let opened = || {
        let files = fs::read_dir("/proc/self/fd").unwrap();
        let files = files.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        files.filter(|file| *file == path).count()
    };
    let mut shared = futures_util::stream::SelectAll::new();
    for number in 0..3 * MAX_READS {
        let name = format!("image-{number}");
        let events = node
            .images
            .share(name, "large".into(), ImageFormat::Raw, vec![]);
        let first = in_time(events).await.unwrap();
        // The first progress ends the call, and another one takes its place.
        shared.push(Box::pin(first.take(1)));
    }
    let mut progress = 0;
    while let Some(event) = in_time(shared.next()).await {
        assert!(matches!(event.unwrap().event, ShareEvent::Progress(_)));
        assert!(opened() <= MAX_READS, "{}", opened());
        progress += 1;
    }
    assert_eq!(progress, 3 * MAX_READS);
    in_time(async {
        while opened() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}
