//! A running node renews its certificate, and uses it for new connections.

use std::{
    env, fs, process,
    time::{Duration, Instant},
};

use blixard_node::{
    admin::init::init,
    certificates::{self, authority::Authority},
    layout::Layout,
    node::Node,
};
use blixard_rpc::transport::grpc::{ClientTls, GrpcConnector, GrpcPeer};

use crate::PATIENCE;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_uses_a_renewed_certificate_without_a_restart() {
    let folder = env::temp_dir().join(format!("blixard-renewal-{}", process::id()));
    init(&folder, 1).unwrap();
    let authority = Authority::open(&folder).unwrap();
    let expired = || {
        let names = ["node-1".to_owned(), "127.0.0.1".to_owned()];
        certificates::create(&folder.join("1"), &names, &authority, Duration::ZERO).unwrap()
    };
    // The certificate comes with a new key, and a node starts only with the key of its member.
    let (layout, file) = (Layout::open(&folder).unwrap(), folder.join("node-1.toml"));
    let settings = fs::read_to_string(&file)
        .unwrap()
        .replace(&layout.members[0].key.to_string(), &expired().to_string());
    fs::write(&file, settings).unwrap();
    let node = Node::start(&file).await.unwrap();
    let peer: GrpcPeer = layout.url(&layout.members[0]).parse().unwrap();
    let dial = async || {
        let [trusted, certificate, key] = layout.client_certificates().unwrap();
        let tls = ClientTls::mutual(&trusted, &certificate, &key).unwrap();
        GrpcConnector::new().tls(tls).dial(&peer).await
    };
    let open = dial().await.unwrap();
    // With the key of the authority, the node could renew the certificate before a client has seen it expire.
    let (signing_key, hidden) = (folder.join("authority.key"), folder.join("hidden"));
    fs::rename(&signing_key, &hidden).unwrap();
    expired();
    // The validity ends with the current second.
    let begun = Instant::now();
    let status = loop {
        if let Err(status) = dial().await {
            break status;
        }
        assert!(begun.elapsed() < PATIENCE, "the certificate stays valid");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert!(status.message().contains("expired"), "{status}");
    fs::rename(hidden, signing_key).unwrap();
    let file = folder.join("1/certificate.pem");
    certificates::renew(&file, &folder, Duration::from_secs(60 * 60)).unwrap();
    dial().await.unwrap();
    drop(open);
    node.shut_down().await;
    fs::remove_dir_all(folder).unwrap();
}
