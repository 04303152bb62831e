//! Compares the services that the node defines with the schemas in `node/proto`, and reports
//! breaking changes. `services/proto` has the schemas of the other services.

use blixard_node::{
    admin::status::Admin, cluster::tokens::TokensService, replica::api::NodeService,
    store::kv::KvService,
};
use blixard_rpc::{reflection::ReflectionClient, schema::ServiceDescriptor};

use crate::cluster;

fn own() -> [&'static ServiceDescriptor; 5] {
    [
        blixard_node::control::ControlService::descriptor(),
        blixard_rpc::inspect::InspectService::descriptor(),
        KvService::descriptor(),
        NodeService::descriptor(),
        TokensService::descriptor(),
    ]
}

/// `just protos` accepts compatible changes.
#[test]
fn schemas_match_the_checked_in_files() {
    blixard_rpc_schema::check(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../node/proto"),
        &own(),
    );
}

#[tokio::test]
async fn every_served_service_has_a_checked_schema() {
    let (folder, _nodes) = cluster("schemas", 1, |text| text).await;
    let admin = Admin::of(folder.path()).await.unwrap();
    let mut reflection = ReflectionClient::new(admin.channels[&1].clone());
    let mut served = reflection.services().await.unwrap();
    assert!(
        served.iter().any(|it| it == "blixard.kv.v1.KvService"),
        "{served:?}"
    );
    let checked = [blixard_services::all_descriptors(), own().to_vec()].concat();
    served.retain(|name| checked.iter().all(|it| it.name != name));
    // `rpc/proto` has the schemas of reflection.
    served.retain(|name| !name.starts_with("grpc.reflection."));
    assert!(served.is_empty(), "add {served:?} to `own`");
}
