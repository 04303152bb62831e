//! Runs the same program of tonic on tonic itself, and on each transport of this crate.

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Memory, Router, connect,
    middleware::{Authorize, Caller, Next, from_fn},
    reflection::ReflectionClient,
    transport::grpc::{GrpcServer, ServerTls},
};
use futures_util::{
    StreamExt as _, TryStreamExt as _,
    future::{join_all, ready},
    stream::{self, BoxStream},
};
use tokio::{sync::mpsc, time::sleep};
use tonic::{
    Request, Response, Result, Streaming,
    transport::{
        Certificate, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig,
        server::TcpIncoming,
    },
};

use super::{
    key, on_both,
    pb::{
        shop::v1::{
            Entry,
            entry::Key,
            kv_client::KvClient,
            kv_server::{Kv, KvServer},
        },
        r#type::Price,
    },
};

/// Reports the length of each upload.
#[derive(Clone)]
pub(super) struct Store(mpsc::UnboundedSender<Option<usize>>);

pub(super) fn store() -> KvServer<Store> {
    KvServer::new(Store(mpsc::unbounded_channel().0))
}

#[derive(Clone, Debug)]
struct User;

#[tonic::async_trait]
impl Kv for Store {
    type WatchStream = BoxStream<'static, Result<Entry>>;
    type MoveStream = Self::WatchStream;

    async fn get(&self, request: Request<Key>) -> Result<Response<Price>> {
        Ok(Response::new(Price {
            cents: request.extensions().get::<User>().is_some().into(),
            ..Price::default()
        }))
    }

    async fn who_am_i(&self, request: Request<()>) -> Result<Response<String>> {
        let addresses = [request.local_addr(), request.remote_addr()].map(|it| it.unwrap().ip());
        Ok(Response::new(format!(
            "{:?}",
            (
                addresses,
                request.peer_certs().unwrap(),
                request.metadata().get("user-agent").unwrap()
            )
        )))
    }

    async fn watch(&self, request: Request<Key>) -> Result<Response<Self::WatchStream>> {
        Ok(Response::new(
            stream::iter([Ok(Entry {
                key: Some(request.into_inner()),
            })])
            .boxed(),
        ))
    }

    async fn load(&self, _: Request<Streaming<Entry>>) -> Result<Response<Price>> {
        Ok(Response::new(Price::default()))
    }

    async fn r#move(
        &self,
        request: Request<Streaming<Entry>>,
    ) -> Result<Response<Self::MoveStream>> {
        let (report, ends_first) = (
            self.0.clone(),
            request.metadata().get("case").unwrap() == "finished",
        );
        let count = request
            .into_inner()
            .try_fold(0, |count, _| ready(Ok(count + 1)));
        let reader = tokio::spawn(async move { report.send(count.await.ok()) });
        Ok(Response::new(
            stream::once(reader)
                .take(usize::from(!ends_first))
                .map(|_| Ok(Entry::default()))
                .boxed(),
        ))
    }
}

fn on_tonic(mut server: Server, service: KvServer<Store>) -> std::net::SocketAddr {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = incoming.local_addr().unwrap();
    tokio::spawn(server.add_service(service).serve_with_incoming(incoming));
    address
}

#[tokio::test]
async fn requests_continue_if_the_response_is_dropped_unread_or_finished() {
    join_all(["dropped", "unread", "finished"].map(async |case| {
        let (report, mut reports) = mpsc::unbounded_channel();
        let service = KvServer::new(Store(report));
        let (router, tonic) = (
            Router::new().add_tonic(service.clone()),
            format!("http://{}", on_tonic(Server::builder(), service)),
        );
        let server = on_both(router.clone()).spawn().await.unwrap();
        for target in [
            "original",
            "memory",
            &tonic,
            &server.ticket(),
            &server.grpc_url().unwrap(),
        ] {
            // Without a pause before the end, the cancellation of tonic's channel overtakes the last request.
            let ticks = stream::iter(0..6).then(async |at| {
                sleep(Duration::from_millis(30)).await;
                at
            });
            let mut request =
                Request::new(ticks.filter_map(|at| ready((at < 5).then(Entry::default))));
            request.metadata_mut().insert("case", case.parse().unwrap());
            let response = match target {
                "original" => {
                    KvClient::new(tonic.parse::<Endpoint>().unwrap().connect_lazy())
                        .r#move(request)
                        .await
                }
                "memory" => {
                    KvClient::new(Channel::new(Memory::new(router.clone())).into_tonic())
                        .r#move(request)
                        .await
                }
                _ => {
                    KvClient::new(connect(target).await.unwrap().into_tonic())
                        .r#move(request)
                        .await
                }
            };
            let mut response = response.unwrap().into_inner();
            if case == "finished" {
                assert_eq!(response.message().await.unwrap(), None);
            }
            let _unread = (case == "unread").then_some(response);
            assert_eq!(
                soon(reports.recv()).await.unwrap(),
                Some(5),
                "{case}, {target}"
            );
        }
    }))
    .await;
}

#[tokio::test]
async fn a_service_sees_the_addresses_the_certificates_and_the_user_agent() {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert, secret) = (
        own.cert.pem().into_bytes(),
        own.signing_key.serialize_pem().into_bytes(),
    );
    let (identity, root) = (
        Identity::from_pem(&cert, &secret),
        Certificate::from_pem(&cert),
    );
    let seen = async |address| {
        let tls = ClientTlsConfig::new()
            .ca_certificate(root.clone())
            .identity(identity.clone());
        let endpoint = Endpoint::from_shared(format!("https://{address}"))
            .unwrap()
            .user_agent("shop/7")
            .unwrap();
        KvClient::new(endpoint.tls_config(tls).unwrap().connect_lazy())
            .who_am_i(())
            .await
            .unwrap()
            .into_inner()
    };
    let tls = ServerTlsConfig::new()
        .identity(identity.clone())
        .client_ca_root(root.clone());
    let original = seen(on_tonic(
        Server::builder().tls_config(tls).unwrap(),
        store(),
    ))
    .await;
    let server = GrpcServer::new(Router::new().add_tonic(store()))
        .tls(ServerTls::mutual(&cert, &secret, &cert).unwrap())
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    assert_eq!(seen(server.local_addr().unwrap()).await, original);
}

#[tokio::test]
async fn a_service_sees_the_user_of_a_layer() {
    let login = from_fn(|mut request, next: Next| {
        request.set_http_extension(User);
        next.run(request)
    });
    let server = on_both(Router::new().add_tonic(store()).layer(login))
        .spawn()
        .await
        .unwrap();
    for target in [server.ticket(), server.grpc_url().unwrap()] {
        let mut client = KvClient::new(connect(target).await.unwrap().into_tonic());
        assert_eq!(client.get(key("")).await.unwrap().get_ref().cents, 1);
    }
}

#[tokio::test]
async fn a_rule_that_permits_each_service_to_strangers_does_not_open_the_server() {
    let services = Router::from(super::compression::EchoServer::new(()))
        .add_tonic(store())
        .add_tonic(tonic_health::server::health_reporter().1);
    let forwarding = services.clone().fallback(Router::new());
    for (router, open, starts) in [
        (&services, &["/echo.v1.", "/shop.v1."][..], false),
        (&services, &["/echo.v1."], true),
        (&services, &["/shop.v1."], true),
        (&forwarding, &["/echo.v1.", "/shop.v1."], true),
        (&forwarding, &["/"], false),
    ] {
        let rule = move |caller: &Caller<'_>| {
            let path = caller.path();
            if open.iter().any(|it| path.starts_with(it)) && !path.starts_with("/blixard.") {
                return Ok(());
            }
            Err(blixard_rpc::Status::permission_denied("unknown"))
        };
        let server = on_both(router.clone().layer(Authorize::new(rule)));
        match server.spawn().await {
            Ok(_) => assert!(starts, "{open:?}"),
            Err(it) => assert!(!starts && it.message().contains("to a stranger"), "{it}"),
        }
    }
}

#[tokio::test]
async fn reflection_describes_services_of_tonic_and_traits_together() {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let router = Router::from(super::compression::EchoServer::new(()))
        .add_tonic(tonic_health::server::health_reporter().1)
        .add_tonic(reflection.build_v1().unwrap());
    let server = on_both(router).spawn().await.unwrap();
    for target in [server.ticket(), server.grpc_url().unwrap()] {
        let mut client = ReflectionClient::new(connect(target).await.unwrap());
        for name in ["echo.v1.Echo", "grpc.health.v1.Health"] {
            assert_eq!(
                client
                    .services()
                    .await
                    .unwrap()
                    .iter()
                    .filter(|it| *it == name)
                    .count(),
                1
            );
            assert!(!client.encoded_files(name).await.unwrap().is_empty());
        }
    }
}
