//! A typed error is decoded only as the type that was sent, also if another type has the same name.

use blixard_rpc::{
    Code, Result, Router, Status, iroh_service,
    middleware::{Authorize, Caller},
};

use super::ways::{Way, grpc, iroh, memory};

macro_rules! error {
    ($module:ident) => {
        mod $module {
            #[derive(Debug, blixard_rpc::RpcError)]
            pub(super) enum Error {
                #[rpc(code = "NOT_FOUND", message = "{0} is missing")]
                Missing(String),
                #[rpc(status)]
                Other(blixard_rpc::Status),
            }
        }
    };
}

error!(storage);
error!(accounts);

fn of_storage() -> Status {
    storage::Error::Missing("table 4".into()).into()
}

#[iroh_service]
trait Accounts {
    async fn fail(&self, way: u32) -> Result<(), accounts::Error> {
        // A status that has come from another call has only its code, its message and its details.
        let received = Status::not_found(of_storage().message())
            .with_detail(of_storage().details()[0].clone());
        Err(match way {
            0 => accounts::Error::Other(of_storage()),
            1 => of_storage().into(),
            2 => accounts::Error::Other(received),
            _ => accounts::Error::Other(accounts::Error::Missing("ada".into()).into()),
        })
    }
}

impl Accounts for () {}

#[tokio::test]
async fn an_error_of_another_type_arrives_as_a_status() {
    async fn check(way: impl AsyncFn(Router) -> Way) {
        let router = || Router::from(AccountsServer::new(()));
        let (plain, layered) = (
            way(router()).await,
            way(router().layer(Authorize::new(|_: &Caller<'_>| Err(of_storage())))).await,
        );
        for (channel, way) in [(&plain.0, 0), (&plain.0, 1), (&plain.0, 2), (&layered.0, 3)] {
            let error = AccountsClient::new(channel.clone())
                .fail(way)
                .await
                .unwrap_err();
            let is_status =
                |it: &Status| (it.code(), it.message()) == (Code::NotFound, "table 4 is missing");
            assert!(
                matches!(&error, accounts::Error::Other(it) if is_status(it)),
                "{way}: {error:?}"
            );
        }
        let own = AccountsClient::new(plain.0).fail(3).await;
        assert!(matches!(own, Err(accounts::Error::Missing(name)) if name == "ada"));
    }
    check(memory).await;
    check(iroh).await;
    check(grpc).await;
}

#[test]
fn a_detail_with_another_code_is_not_decoded() {
    let status = Status::data_loss("damaged").with_detail(of_storage().details()[0].clone());
    assert!(matches!(
        accounts::Error::from(status),
        accounts::Error::Other(_)
    ));
}

/// Two builds of a service, in which one number belongs to different variants.
macro_rules! build {
    ($module:ident, $is_unix:tt, $is_windows:tt) => {
        mod $module {
            use super::*;

            #[derive(Debug, blixard_rpc::RpcError)]
            pub(super) enum Error {
                #[cfg($is_unix)]
                #[rpc(message = "failed")]
                Signal(u32),
                #[cfg($is_windows)]
                #[rpc(message = "failed")]
                Exception(u32),
                #[rpc(status)]
                Other(Status),
            }

            #[iroh_service]
            pub(super) trait Api {
                async fn run(&self) -> Result<(), Error> {
                    Ok(())
                }
            }

            impl Api for () {}
        }
    };
}

build!(unix, true, false);
build!(windows, false, true);

#[tokio::test]
async fn an_error_of_another_build_is_not_misread() {
    async fn check(way: impl AsyncFn(Router) -> Way) {
        use unix::Api as _;
        let router = || Router::from(windows::ApiServer::new(()));
        let refuse = Authorize::new(|_: &Caller<'_>| Err(windows::Error::Exception(5).into()));
        for (router, code) in [
            (router(), Code::FailedPrecondition),
            (router().layer(refuse), Code::Unknown),
        ] {
            let (channel, _server) = way(router).await;
            let error = unix::ApiClient::new(channel).run().await.unwrap_err();
            assert!(
                matches!(&error, unix::Error::Other(it) if it.code() == code),
                "{error:?}"
            );
        }
    }
    check(memory).await;
    check(iroh).await;
    check(grpc).await;
}
