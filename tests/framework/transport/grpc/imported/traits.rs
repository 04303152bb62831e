//! The traits that `blixard-rpc-build` generates.

use blixard_harness::folder::Folder;
use blixard_rpc::{
    Channel, Code, ConnectClient as _, Memory, Result, Router, connect, iroh_service,
    reflection::ReflectionClient,
};
use blixard_rpc_build::{Builder, SchemaFile};

use super::{
    key, on_both,
    pb::{
        BareService, BareServiceServer,
        shop::v1::{Kv, KvClient, KvServer, KvService, entry::Key, kv_client},
        r#type::{self as legacy, NamesRpc, NamesRpcClient, NamesRpcServer, Price},
    },
};

struct Partial;

impl Kv for Partial {
    async fn get(&self, key: Key) -> Result<Price> {
        Ok(Price {
            cents: key.r#type.len() as i64,
            ..Price::default()
        })
    }
}

impl NamesRpc for Partial {
    async fn new_(&self, _: legacy::Vec) -> Result<legacy::Duration> {
        Ok(legacy::Duration {})
    }

    async fn connect(&self, length: u64) -> Result<Vec<u8>> {
        Ok(vec![0; length as usize])
    }
}

impl BareService for Partial {}

#[tokio::test]
async fn an_imported_service_answers_its_own_client_and_that_of_tonic() {
    let server = on_both(KvServer::new(Partial)).spawn().await.unwrap();
    let ours = KvClient::connect(server.ticket()).await.unwrap();
    let price = ours.get(key("tea")).await.unwrap();
    assert_eq!((price.cents, price.currency()), (3, "EUR"));
    assert_eq!(
        ours.who_am_i().await.unwrap_err().code(),
        Code::Unimplemented
    );
    let stock = tonic::transport::Endpoint::new(server.grpc_url().unwrap()).unwrap();
    let mut stock = kv_client::KvClient::new(stock.connect_lazy());
    assert_eq!(stock.get(key("tea")).await.unwrap().into_inner(), price);
    let mut by_ticket =
        kv_client::KvClient::new(connect(server.ticket()).await.unwrap().into_tonic());
    assert_eq!(by_ticket.get(key("tea")).await.unwrap().into_inner(), price);
}

#[tokio::test]
async fn names_comments_and_options_are_those_of_the_schema() {
    let router = Router::from(KvServer::new(Partial))
        .add(NamesRpcServer::new(Partial))
        .add(BareServiceServer::new(Partial));
    for service in router.services() {
        let declared = &service.file_descriptor().unwrap().service[0];
        assert!(service.name.ends_with(declared.name()));
        assert!(
            service
                .methods
                .iter()
                .map(|it| it.name())
                .eq(declared.method.iter().map(|it| it.name()))
        );
    }
    let kv = KvService::descriptor();
    assert_eq!(kv.methods[0].path, "/shop.v1.KV/Get");
    assert!(kv.methods[0].idempotent && !kv.methods[1].idempotent);
    assert!(
        kv.docs.contains("Stores prices.") && kv.docs.contains("```text"),
        "{}",
        kv.docs
    );
    let names = NamesRpcClient::new(Memory::new(router.reflection().unwrap()));
    assert_eq!(names.connect(2).await.unwrap(), [0, 0]);
    names.new_(legacy::Vec {}).await.unwrap();
}

#[iroh_service(
    package = "shop.v1",
    name = "Kv",
    file_descriptor_set = include_bytes!(concat!(env!("OUT_DIR"), "/imported/shop.v1.descriptors"))
)]
trait Misspelled {
    async fn get(&self, key: Key) -> Result<Price>;
}

#[tokio::test]
async fn a_trait_that_misses_its_service_is_told_the_name() {
    let client = MisspelledClient::new(Memory::new(Router::from(KvServer::new(Partial))));
    let status = Misspelled::get(&client, key("")).await.unwrap_err();
    assert!(
        status
            .message()
            .contains(r#"package = "shop.v1", name = "KV""#),
        "{status}"
    );
}

#[test]
fn names_in_a_descriptor_set_cannot_become_code() {
    let folder = Folder::new("imported");
    let mut set = blixard_rpc::schema::file_descriptor_set(&[KvService::descriptor()]).unwrap();
    set.file.last_mut().unwrap().service[0].name = Some("A\" fn evil() {}".to_owned());
    let error = Builder::new()
        .out_dir(folder.path())
        .compile_set(set)
        .unwrap_err();
    assert!(error.to_string().contains("is not a name"), "{error}");
}

#[iroh_service(package = "options", file_descriptor_set = PROTOC)]
trait Shop {}

impl Shop for Partial {}

const PROTOC: &[u8] = include_bytes!("../../../../../rpc-build/tests/import/proto/protoc.binpb");

#[tokio::test]
async fn reflection_serves_custom_options() {
    let router = Router::from(ShopServer::new(Partial)).add(BareServiceServer::new(Partial));
    let mut client = ReflectionClient::new(Channel::new(router.reflection().unwrap()));
    let served = client.encoded_files("bare_service").await.unwrap();
    assert!(String::from_utf8_lossy(&served.concat()).contains("/v1/same"));
    let served = client.encoded_files("options.Shop").await.unwrap();
    let mut originals = SchemaFile::decode_set(PROTOC).unwrap().into_iter();
    let original = originals.find(|it| it.proto().package() == "options");
    assert!(served.contains(&original.unwrap().into_encoded().into()));
}
