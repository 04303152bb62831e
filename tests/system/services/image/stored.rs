//! The images that earlier releases have stored.

use std::fs;

use blixard_harness::{folder::Folder, net::endpoint_of, tools::root};
use blixard_rpc::{Code, transport::iroh::SecretKey};
use blixard_services::image::{ImageConfig, ImageHost, ImageState, Images};

use super::node::{Node, in_time};

/// Returns a file that a node of commit `aaa05ce` has written.
fn stored(name: &str) -> Vec<u8> {
    let path = root().join(format!("tests/compat/stored/format-1/image/{name}.zst"));
    zstd::decode_all(&*fs::read(path).unwrap()).unwrap()
}

/// The first node has shared the image, and the second node has fetched it.
#[tokio::test]
async fn images_of_format_1_can_be_used_and_provided() {
    const HASH: &str = "ad2ae57a4c76113694d9dd18e998016a9831b92829e1643739ac3414018643da";
    let disk = stored("disk.raw");
    for (files, name) in [("shared", "base"), ("fetched", "copy")] {
        let folder = Folder::new("image");
        let contents = folder.path().join("cache/contents");
        fs::create_dir_all(contents.join("data")).unwrap();
        fs::create_dir_all(folder.path().join("images")).unwrap();
        let put = |to: &str, content: &[u8]| fs::write(folder.path().join(to), content).unwrap();
        put(
            "cache/images.redb",
            &stored(&format!("{files}/images.redb")),
        );
        put(
            "cache/contents/blobs.db",
            &stored(&format!("{files}/blobs.db")),
        );
        if files == "shared" {
            put("images/disk.raw", &disk);
        } else {
            put(&format!("cache/contents/data/{HASH}.data"), &disk);
            let outboard = stored("fetched/outboard");
            put(&format!("cache/contents/data/{HASH}.obao4"), &outboard);
        }
        let key = SecretKey::generate();
        let node = in_time(Node::at(folder, key, |config| config.readers(|_| true))).await;
        let file = in_time(node.host.file(HASH)).await.unwrap();
        assert!(fs::read(file).unwrap() == disk);
        let image = node.images.describe(name.into()).await.unwrap().image;
        assert_eq!((image.state, &*image.hash), (ImageState::Ready, HASH));
        // The image can be fetched with the list of readers that was stored.
        let other = Node::new().await;
        in_time(other.get("other", HASH, &[node.provider()]))
            .await
            .unwrap();
    }
}

/// Without its records, a node would delete the contents of its images.
#[tokio::test]
async fn contents_without_records_are_refused() {
    let folder = Folder::new("image");
    let content = folder.path().join("cache/contents/data/content.data");
    fs::create_dir_all(content.parent().unwrap()).unwrap();
    fs::write(&content, "content").unwrap();
    let open = async || {
        let endpoint = endpoint_of(SecretKey::generate()).await;
        in_time(ImageHost::open(ImageConfig::new(folder.path()), endpoint)).await
    };
    let lost = open().await.unwrap_err();
    assert_eq!(lost.code(), Code::DataLoss, "{lost}");
    let records = folder.path().join("cache/images.redb");
    assert!(lost.message().contains(records.to_str().unwrap()), "{lost}");
    assert!(lost.message().contains("from a backup"), "{lost}");
    assert!(content.exists() && !records.exists());
    fs::remove_file(content).unwrap();
    open().await.unwrap().close().await;
}
