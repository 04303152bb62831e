//! Unmodified services and clients of tonic, on every transport.

use std::{cell::Cell, future::pending, sync::Arc, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Memory, Peer, Router, connect,
    middleware::{Authorize, Caller},
    runner::{Carry, Migration, MigrationStrategy},
    transport::{grpc::TonicChannel, iroh::SecretKey},
};
use futures_util::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Result, Status, Streaming};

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

/// Each open watch holds a clone of the value.
#[derive(Default)]
struct Stock(Arc<()>);

#[tonic::async_trait]
impl Kv for Stock {
    type WatchStream = BoxStream<'static, Result<Entry>>;
    type MoveStream = Streaming<Entry>;

    async fn get(&self, request: Request<Key>) -> Result<Response<Price>> {
        match &*request.get_ref().r#type {
            "fail" => return Err(detailed()),
            "hang" => pending().await,
            "panic" => panic!("on purpose"),
            _ => {}
        }
        let mut response = Response::new(Price::default());
        response
            .metadata_mut()
            .insert("seen", request.metadata().get("tenant").unwrap().clone());
        Ok(response)
    }

    async fn who_am_i(&self, request: Request<()>) -> Result<Response<String>> {
        let peer = request.extensions().get::<Peer>().unwrap();
        assert_eq!(
            request.remote_addr().is_some(),
            matches!(peer, Peer::Address(_))
        );
        Ok(Response::new(peer.to_string()))
    }

    async fn watch(&self, _: Request<Key>) -> Result<Response<Self::WatchStream>> {
        let held = Arc::clone(&self.0);
        let entries = stream::iter([Ok(Entry::default())]).chain(stream::pending());
        Ok(Response::new(
            entries.inspect(move |_| drop(Arc::clone(&held))).boxed(),
        ))
    }

    async fn load(&self, entries: Request<Streaming<Entry>>) -> Result<Response<Price>> {
        let cents = entries.into_inner().map(Result::unwrap).count().await as i64;
        Ok(Response::new(Price {
            cents,
            ..Price::default()
        }))
    }

    async fn r#move(
        &self,
        entries: Request<Streaming<Entry>>,
    ) -> Result<Response<Streaming<Entry>>> {
        Ok(Response::new(entries.into_inner()))
    }
}

fn detailed() -> Status {
    let mut status = Status::with_details(Code::NotFound, "no tea, 100 % ü", "row 17".into());
    status.metadata_mut().insert("shelf", "4".parse().unwrap());
    status
}

fn check_details(status: &Status) {
    assert_eq!(
        (status.code(), status.message(), status.details()),
        (Code::NotFound, detailed().message(), &b"row 17"[..])
    );
    assert_eq!(status.metadata().get("shelf").unwrap(), "4");
}

fn router() -> Router {
    Router::new().add_tonic(KvServer::new(Stock::default()))
}

async fn clients(router: Router) -> [KvClient<TonicChannel>; 3] {
    let server = on_both(router.clone()).spawn().await.unwrap();
    let channels = [
        connect(server.ticket()).await.unwrap(),
        connect(server.grpc_url().unwrap()).await.unwrap(),
        Channel::new(Memory::new(router)),
    ];
    channels.map(|it| KvClient::new(it.into_tonic()))
}

#[tokio::test]
async fn all_shapes_keep_their_metadata_errors_deadlines_and_cancellation() {
    let watches = Arc::new(());
    for mut client in
        clients(Router::new().add_tonic(KvServer::new(Stock(Arc::clone(&watches))))).await
    {
        let mut request = Request::new(key("tea"));
        request
            .metadata_mut()
            .insert("tenant", "blue".parse().unwrap());
        assert_eq!(
            client
                .get(request)
                .await
                .unwrap()
                .metadata()
                .get("seen")
                .unwrap(),
            "blue"
        );
        check_details(&client.get(key("fail")).await.unwrap_err());
        assert_eq!(
            client.get(key("panic")).await.unwrap_err().code(),
            Code::Unknown
        );
        let mut request = Request::new(key("hang"));
        request.set_timeout(Duration::from_millis(50));
        assert_eq!(
            soon(client.get(request)).await.unwrap_err().code(),
            Code::DeadlineExceeded
        );
        for count in [0, 1, 500] {
            let loaded = client
                .load(stream::iter(vec![Entry::default(); count]))
                .await;
            assert_eq!(loaded.unwrap().get_ref().cents, count as i64);
        }
        let (sender, entries) = mpsc::channel(1);
        let mut moved = soon(client.r#move(ReceiverStream::new(entries)))
            .await
            .unwrap()
            .into_inner();
        for _ in 0..3 {
            sender.send(Entry::default()).await.unwrap();
            soon(moved.message()).await.unwrap().unwrap();
        }
        drop(sender);
        assert_eq!(moved.message().await.unwrap(), None);
        let mut watched = client.watch(key("")).await.unwrap().into_inner();
        soon(watched.message()).await.unwrap().unwrap();
        assert_eq!(Arc::strong_count(&watches), 3);
        drop(watched);
        soon(async {
            while Arc::strong_count(&watches) > 2 {
                sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn layers_and_interceptors_apply() {
    let deny = |_: &Caller<'_>| Err(blixard_rpc::Status::permission_denied("no"));
    let intercepted =
        KvServer::with_interceptor(Stock::default(), |_| Err(Status::permission_denied("no")));
    for router in [
        router().layer(Authorize::new(deny)),
        Router::new().add_tonic(intercepted),
    ] {
        for mut client in clients(router).await {
            assert_eq!(
                client.who_am_i(()).await.unwrap_err().code(),
                Code::PermissionDenied
            );
        }
    }
}

#[tokio::test]
async fn a_service_moves_between_the_transports_under_load_and_sees_the_key() {
    let server = on_both(router())
        .migration(Migration::default())
        .spawn()
        .await
        .unwrap();
    let key = SecretKey::generate();
    let channel = connect(server.grpc_url().unwrap())
        .or(server.ticket())
        .key(key.clone());
    let (client, is_over) = (
        KvClient::new(channel.await.unwrap().into_tonic()),
        Cell::new(false),
    );
    let caller = async || client.clone().who_am_i(()).await.unwrap().into_inner();
    let load = (0..8).map(async |_| {
        while !is_over.get() {
            caller().await;
        }
    });
    tokio::join!(join_all(load), async {
        for carry in [Carry::Iroh, Carry::Grpc, Carry::Iroh] {
            server
                .apply(MigrationStrategy::new(Carry::Grpc).service("shop.v1.KV", carry))
                .unwrap();
            for _ in 0..20 {
                assert_eq!(
                    caller().await == key.public().to_string(),
                    carry == Carry::Iroh
                );
            }
        }
        is_over.set(true);
    });
}

#[test]
fn statuses_convert_with_their_details() {
    use blixard_rpc::{Status as Ours, status::Detail};

    check_details(&Ours::from(detailed()).into());
    let detail = Detail {
        type_url: "type.googleapis.com/a.B".into(),
        value: "x".into(),
    };
    let refused = Ours::unavailable("busy")
        .with_detail(detail.clone())
        .with_not_accepted();
    let back = Ours::from(Status::from(refused));
    assert!(back.details() == [detail] && back.was_accepted() && back.metadata().is_empty());
    assert_eq!(
        Ours::from(Status::ok("")).code(),
        blixard_rpc::Code::Unknown
    );
}
