//! Connections that callers ask for: the configuration file of a node names the addresses that are allowed.

use std::net::TcpListener;

use blixard_harness::{folder::Folder, net::endpoint};
use blixard_rpc::Code;
use blixard_services::{
    image::{
        self, ImageConfig, ImageFormat, ImageHost, Images, ImagesClient, Provider, ShareEvent,
    },
    vm::{Change, HealthCheck, Probe, Vms, VmsClient},
};
use blixard_system_tests::nano;
use iroh::protocol::Router;

use super::{Cluster, patiently};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_of_a_node_allows_providers_and_addresses_of_health_checks() {
    // A node that is not a member, and shares an image.
    let folder = Folder::new("provider");
    let endpoint = endpoint().await;
    let mut config = ImageConfig::new(folder.path()).readers(|_| true);
    config.keep_free_bytes = 0;
    let host = ImageHost::open(config, endpoint.clone()).await.unwrap();
    let serving = Router::builder(endpoint).accept(image::ALPN, host.protocol());
    let _serving = serving.spawn();
    super::fs::write(folder.path().join("images/disk.raw"), [7; 1 << 16]).unwrap();
    let shared = host.share("base".into(), "disk.raw".into(), ImageFormat::Raw, vec![]);
    let mut shared = shared.await.unwrap();
    let hash = loop {
        if let ShareEvent::Done(done) = patiently(shared.next()).await.unwrap().unwrap().event {
            break done.image.hash;
        }
    };

    let provider = host.provider();
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [allowed, other] = listeners.each_ref().map(|it| it.local_addr().unwrap());
    let change = |file: String| {
        let (key, addresses) = (&provider.key, &provider.addresses);
        let providers = format!("providers = [{{ key = \"{key}\", addresses = {addresses:?} }}]");
        let addresses = format!("health_check_addresses = [\"{allowed}\"]");
        file.replace("[images]", &format!("[images]\n{providers}"))
            .replace("[vm]", &format!("[vm]\n{addresses}"))
    };
    let cluster = Cluster::start_as("outbound", 1, change).await;
    let channel = &cluster.admin.channels[&1];

    let images = ImagesClient::new(channel.clone());
    let get = async |key: &str| {
        let named = Provider {
            key: key.into(),
            ..Provider::default()
        };
        let got = images.get("base".into(), hash.clone(), ImageFormat::Raw, vec![named]);
        let mut events = patiently(got).await?;
        while let Some(event) = patiently(events.next()).await {
            event?;
        }
        Ok::<_, blixard_rpc::Status>(())
    };
    let stranger = cluster.layout.client_secret().unwrap().public();
    let refused = get(&stranger.to_string()).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("images.providers"), "{refused}");
    get(&provider.key).await.unwrap();

    let vms = VmsClient::new(channel.clone());
    let created = vms.create("web".into(), nano(), Change::default());
    created.await.unwrap();
    for (address, is_allowed) in [(allowed, true), (other, false)] {
        let check = HealthCheck {
            name: format!("port-{}", address.port()),
            probe: Probe::Tcp {
                address: address.to_string(),
            },
            interval: std::time::Duration::ZERO,
            timeout: std::time::Duration::ZERO,
            failures: 0,
            successes: 0,
            disabled: false,
        };
        let added = vms.add_health_check("web".into(), check, Change::default());
        assert_eq!(added.await.is_ok(), is_allowed, "{address}");
    }
}
