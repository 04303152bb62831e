//! Machines move only to the node whose key is in the configuration.

use blixard_harness::{net::soon, secrets::Authority, tools::installed};
use blixard_node::config::MemberSettings;
use blixard_rpc::{
    Channel, Pool, Router,
    transport::{
        grpc::{ClientTls, GrpcConnector, GrpcServer, ServerTls},
        iroh::EndpointId,
    },
};
use blixard_services::vm::{Cause, Change, HostConfig, MigrationMode, VmState, Vms};

use crate::vm::node::{Folder, Node, QEMU, nano, until_vm};

/// The impostor has the address of the node and a certificate for its host name, from the authority of the cluster.
#[tokio::test]
async fn an_impostor_with_the_right_name_receives_no_machine() {
    if !installed(QEMU) {
        return;
    }
    let authority = Authority::new();
    let [node, impostor] = ["localhost"; 2].map(|name| authority.sign(name));
    let there = Node::new().await.unwrap();
    let tls = ServerTls::new(impostor.certificate(), impostor.key()).unwrap();
    let server = GrpcServer::new(Router::new().add(there.host.server())).tls(tls);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}", server.local_addr().unwrap().port());

    let tls = ClientTls::new(authority.pem().as_bytes()).unwrap();
    let pool = Pool::new(GrpcConnector::new().tls(tls));
    let keys = [node.public_key(), impostor.public_key()];
    let [node, impostor] = keys.map(|key| {
        let member = MemberSettings {
            id: 2,
            key: EndpointId::from_bytes(&key).unwrap(),
            iroh: None,
            grpc: Some(url.clone()),
        };
        pool.channel(member.grpc_peer().unwrap().unwrap())
    });
    let config = HostConfig::default().nodes(move |name| {
        let channel = if name == "node" { &node } else { &impostor };
        Ok(Channel::new(channel.clone()))
    });
    let folder = Folder::new();
    let qemu = folder.config();
    let here = Node::hosted(folder, qemu, config).await;
    let created = here.vms.create("web".into(), nano(), Change::default());
    soon(created).await.unwrap();

    let migrate = async |to: &str| {
        let (cold, change) = (MigrationMode::Cold, Change::default());
        soon(here.vms.migrate("web".into(), to.into(), cold, change))
            .await
            .unwrap();
    };
    migrate("node").await;
    let stayed = until_vm(&here.vms, "web", |vm| {
        vm.state != VmState::Migrating && vm.reason.is_some()
    });
    let reason = stayed.await.reason.unwrap();
    assert_eq!(reason.cause, Cause::NotMoved);
    let says = "another server answers at this address";
    assert!(reason.message.contains(says), "{reason:?}");
    let list = soon(there.vms.list(String::new())).await.unwrap();
    assert_eq!(list.vms, []);

    // Only the key was wrong.
    migrate("impostor").await;
    until_vm(&there.vms, "web", |vm| vm.state != VmState::Migrating).await;
}
