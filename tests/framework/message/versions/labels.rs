//! The label of an error keeps other enums from decoding it, also if its method declares no error.

use blixard_rpc::{
    Code, Result, Router, Status, Streaming, iroh_service,
    middleware::{Authorize, Caller},
};

use super::ways::{Way, grpc, iroh, memory, relayed};

macro_rules! error {
    ($module:ident $($package:literal)?: $($text:literal $(#[$attribute:meta])* $variant:ident $fields:tt)*) => {
        mod $module {
            #[derive(Debug, blixard_rpc::RpcError)]
            $(#[rpc(package = $package)])?
            pub(super) enum Error {
                $(#[rpc(code = "NOT_FOUND", message = $text)] $(#[$attribute])* $variant $fields,)*
                #[rpc(status)]
                Other(blixard_rpc::Status),
            }
        }
    };
}

error!(storage "rows": "no row" Missing { table: u32, row: u32 });
error!(grown "rows": "no row" Missing { table: u32, row: u64, hint: Option<String> } "gone" Gone(u32));
error!(swapped "rows": "no row" Missing { row: u32, table: u32 });
error!(longer "rows": "no row" Missing { table: u32, row: u32, page: u32 });
error!(reworded "rows": "the row is gone" Missing { table: u32, row: u32 });
error!(renamed "rows": "no row" #[renamed_from("Missing")] Absent { table: u32, row: u32 });
error!(replaced "rows": "no row" Locked { table: u32, row: u32 });

const MISSING: storage::Error = storage::Error::Missing { table: 4, row: 9 };

#[iroh_service(name = "Rows")]
trait Plain {
    async fn get(&self) -> Result<()> {
        Err(MISSING.into())
    }
    async fn scan(&self) -> Result<Streaming<u32>> {
        Ok(Streaming::new(futures_util::stream::iter([
            Ok(1),
            Err(MISSING.into()),
        ])))
    }
}

#[iroh_service(name = "Rows")]
trait Typed {
    async fn get(&self) -> Result<(), storage::Error> {
        Err(MISSING)
    }
    async fn scan(&self) -> Result<Streaming<u32, storage::Error>> {
        Ok(Streaming::new(futures_util::stream::iter([
            Ok(1),
            Err(MISSING),
        ])))
    }
}

impl Plain for () {}
impl Typed for () {}

#[tokio::test]
async fn a_plain_status_becomes_only_the_error_that_was_sent() {
    async fn check(way: impl AsyncFn(Router) -> Way) {
        let refuse = || Authorize::new(|_: &Caller<'_>| Err(MISSING.into()));
        let plain = Router::from(PlainServer::new(()));
        let typed = Router::from(TypedServer::new(()));
        for router in [
            plain.clone().layer(refuse()),
            typed.clone().layer(refuse()),
            plain,
            typed,
        ] {
            let (channel, _server) = way(router).await;
            let client = PlainClient::new(channel);
            let status = client.get().await.unwrap_err();
            assert_is_of_storage(&status);
            assert!(
                status
                    .metadata()
                    .iter()
                    .all(|(key, _)| !key.contains("blixard"))
            );
            assert_is_of_storage(&tonic::Status::from(status).into());
            let scanned = async { client.scan().await?.collect().await };
            assert_is_of_storage(&scanned.await.unwrap_err());
        }
    }
    check(memory).await;
    check(iroh).await;
    check(grpc).await;
    check(relayed).await;
}

fn assert_is_of_storage(status: &Status) {
    assert_eq!(
        (status.code(), status.message()),
        (Code::NotFound, "no row")
    );
    assert!(matches!(
        status.clone().into(),
        storage::Error::Missing { table: 4, row: 9 }
    ));
    assert!(matches!(
        status.clone().into(),
        grown::Error::Missing {
            table: 4,
            row: 9,
            ..
        }
    ));
    assert!(matches!(status.clone().into(), swapped::Error::Other(_)));
    assert!(matches!(status.clone().into(), longer::Error::Other(_)));
    assert!(matches!(status.clone().into(), replaced::Error::Other(_)));
    assert!(matches!(
        status.clone().into(),
        renamed::Error::Absent { row: 9, .. }
    ));
}

/// Returns the status of an error as its receiver has it, without the Rust type.
fn sent(error: impl Into<Status>) -> Status {
    tonic::Status::from(error.into()).into()
}

#[test]
fn unrelated_enums_may_share_a_variant_or_a_package() {
    error!(files: "not found" Missing(u32));
    error!(users: "not found" Missing(u32));
    error!(tables "app": "not found" #[tag(1)] NoTable(u32));
    error!(groups "app": "not found" #[tag(1)] NoGroup(u32));
    assert!(matches!(
        sent(files::Error::Missing(1)).into(),
        files::Error::Missing(1)
    ));
    assert!(matches!(
        sent(files::Error::Missing(1)).into(),
        users::Error::Other(_)
    ));
    assert!(matches!(
        sent(tables::Error::NoTable(1)).into(),
        tables::Error::NoTable(1)
    ));
    assert!(matches!(
        sent(tables::Error::NoTable(1)).into(),
        groups::Error::Other(_)
    ));
}

#[tokio::test]
async fn a_declared_error_may_change_its_text_or_the_name_of_a_variant() {
    macro_rules! received {
        ($error:ty) => {{
            #[iroh_service]
            trait Rows {
                async fn get(&self) -> Result<(), $error>;
            }
            let (channel, _server) = grpc(TypedServer::new(()).into()).await;
            RowsClient::new(channel).get().await.unwrap_err()
        }};
    }
    assert!(matches!(
        received!(reworded::Error),
        reworded::Error::Missing { .. }
    ));
    assert!(matches!(
        received!(renamed::Error),
        renamed::Error::Absent { .. }
    ));
    assert!(matches!(
        received!(replaced::Error),
        replaced::Error::Other(it) if it.message().contains("the names differ")
    ));
    assert!(matches!(
        received!(longer::Error),
        longer::Error::Other(it) if it.message().contains("nobody has sent")
    ));
}

#[tokio::test]
async fn a_call_and_its_stream_may_have_two_enums_of_the_same_name() {
    #[iroh_service(name = "Api")]
    trait Old {
        async fn watch(&self) -> Result<Streaming<u32, swapped::Error>, storage::Error>;
    }
    #[iroh_service(name = "Api")]
    trait New {
        async fn watch(&self) -> Result<Streaming<u64, swapped::Error>, storage::Error> {
            Err(MISSING)
        }
    }
    impl New for () {}

    let (channel, _server) = memory(NewServer::new(()).into()).await;
    let answer = OldClient::new(channel).watch().await.map(drop);
    assert!(
        matches!(answer, Err(storage::Error::Missing { .. })),
        "{answer:?}"
    );
}
