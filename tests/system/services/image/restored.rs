//! Data folders that were restored from a backup, moved or damaged.

use std::{fs, path::Path};

use blixard_harness::{folder::Folder, net::endpoint_of};
use blixard_rpc::{Code, transport::iroh::SecretKey};
use blixard_services::image::{ImageConfig, ImageHost, ImageState, Images};

use super::node::{MIB, Node, content, in_time};

/// Replaces a file by a new one with this content.
fn replace(path: &Path, content: &[u8]) {
    let new = path.with_extension("restored");
    fs::write(&new, content).unwrap();
    fs::rename(new, path).unwrap();
}

async fn at(folder: Folder) -> Node {
    let key = SecretKey::generate();
    in_time(Node::at(folder, key, |config| config.readers(|_| true))).await
}

#[tokio::test]
async fn restored_copies_are_accepted_if_their_content_is_the_same() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(1, 5 * MIB);
    let hash = in_time(a.add_image("same", &bytes)).await;
    let changed = in_time(a.add_image("changed", &content(2, 5 * MIB))).await;
    let folder = in_time(a.end()).await;
    let copy = |hash| {
        folder
            .path()
            .join(format!("cache/contents/data/{hash}.data"))
    };
    replace(&copy(&hash), &bytes);
    replace(&copy(&changed), &content(3, 5 * MIB));

    let a = at(folder).await;
    // The call waits until the files were compared.
    let file = in_time(a.host.file(&hash)).await.unwrap();
    assert_eq!(fs::read(file).unwrap(), bytes);
    let status = in_time(a.host.file(&changed)).await.unwrap_err();
    assert!(status.message().contains("share it again"), "{status}");
    for (name, state) in [
        ("same", ImageState::Ready),
        ("changed", ImageState::Changed),
    ] {
        let image = a.images.describe(name.into()).await.unwrap().image;
        assert_eq!(image.state, state, "{name}");
    }
    in_time(b.get("copy", &hash, &[a.provider()]))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_moved_folder_provides_its_images() {
    let (a, b) = (Node::new().await, Node::new().await);
    let bytes = content(4, 5 * MIB);
    let hash = in_time(a.add_image("base", &bytes)).await;
    let (before, folder) = (in_time(a.end()).await, Folder::new("image"));
    fs::rename(before.path(), folder.path()).unwrap();
    // At the previous path, there is another file now.
    fs::create_dir_all(before.path().join("images")).unwrap();
    fs::write(before.path().join("images/base"), content(5, 5 * MIB)).unwrap();

    let a = at(folder).await;
    let fetched = async { while b.get("copy", &hash, &[a.provider()]).await.is_err() {} };
    in_time(fetched).await;
    let file = b.host.file(&hash).await.unwrap();
    assert_eq!(fs::read(file).unwrap(), bytes);
}

#[tokio::test]
async fn a_damaged_cache_is_refused_and_stays_unchanged() {
    let node = Node::new().await;
    let hash = in_time(node.add_image("base", &content(6, 5 * MIB))).await;
    let folder = in_time(node.end()).await;
    let endpoint = endpoint_of(SecretKey::generate()).await;
    for name in ["cache/images.redb", "cache/contents/blobs.db"] {
        let path = folder.path().join(name);
        let whole = fs::read(&path).unwrap();
        for damaged in [&[][..], &whole[..whole.len() / 2], &vec![0; whole.len()]] {
            fs::write(&path, damaged).unwrap();
            let opened = ImageHost::open(ImageConfig::new(folder.path()), endpoint.clone());
            let status = in_time(opened).await.unwrap_err();
            assert_eq!(status.code(), Code::DataLoss, "{status}");
            for says in [name, "from a backup"] {
                assert!(status.message().contains(says), "{status}");
            }
            assert!(fs::read(&path).unwrap() == damaged, "{name} was changed");
        }
        fs::write(&path, whole).unwrap();
    }
    // Without the index of the contents, the copies are read again.
    fs::remove_file(folder.path().join("cache/contents/blobs.db")).unwrap();
    let (a, b) = (at(folder).await, Node::new().await);
    let fetched = async { while b.get("copy", &hash, &[a.provider()]).await.is_err() {} };
    in_time(fetched).await;
}
