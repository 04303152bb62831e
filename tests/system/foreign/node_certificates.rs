//! grpcio calls a node with the certificates that `node init` creates.

use std::{fs, process::Command};

use blixard_harness::{
    folder::Folder,
    tools::{find, root},
};
use blixard_node::layout::Layout;
use blixard_node::{
    admin::init,
    certificates::authority::{Authority, CLIENT_VALIDITY},
    node::Node,
};
use blixard_services::auth::Peers;
use rcgen::{KeyPair, PublicKeyData as _};

#[tokio::test(flavor = "multi_thread")]
async fn a_python_client_calls_a_node() {
    let Some(python) = find("PYTHON_WITH_GRPC", "python/bin/python") else {
        return;
    };
    let folder = Folder::new("python-node");
    init::init(folder.path(), 1).unwrap();
    // A client that has only an ECDSA key, as other programs create it.
    let (authority, key) = (
        Authority::open(folder.path()).unwrap(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    let certificate = authority.issue(
        &["stranger"],
        &key.subject_public_key_info(),
        CLIENT_VALIDITY,
    );
    let own = folder.path().join("stranger");
    fs::create_dir(&own).unwrap();
    fs::write(own.join("certificate.pem"), certificate.unwrap()).unwrap();
    fs::write(own.join("key.pem"), key.serialize_pem()).unwrap();

    let node = Node::start(&folder.path().join("node-1.toml"))
        .await
        .unwrap();
    let address = Layout::open(folder.path()).unwrap().members[0].grpc;
    let run = || {
        let mut client = Command::new(&python);
        client
            .arg(root().join("tests/system/foreign/python/node_health.py"))
            .args([address.to_string().as_ref(), folder.path().as_os_str()])
            .env("PYTHONDONTWRITEBYTECODE", "1");
        let output = tokio::task::spawn_blocking(move || client.output());
        async { String::from_utf8(output.await.unwrap().unwrap().stdout).unwrap() }
    };
    let printed = run().await;
    let denied = printed
        .strip_prefix("ok health\nok the key ")
        .unwrap_or_else(|| panic!("{printed}"));
    let (id, rest) = denied.split_once(' ').unwrap();
    assert_eq!(rest, "has no role here\n");

    // The key in the error can be copied into the file of roles.
    let file = folder.path().join("peers.toml");
    let peers = fs::read_to_string(&file).unwrap();
    let peers = format!("{peers}\n[peers.python]\nkey = \"{id}\"\nroles = [\"viewer\"]\n");
    Peers::parse(&peers, "peers.toml").unwrap();
    fs::write(&file, peers).unwrap();
    node.reload(&folder.path().join("node-1.toml")).unwrap();
    assert_eq!(run().await, "ok health\n");
    node.shut_down().await;
}
