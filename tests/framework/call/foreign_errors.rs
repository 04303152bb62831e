//! The errors of anyhow, of `io` and of thiserror, and aliases of results.

use std::{
    error::Error as _,
    io::{self, ErrorKind},
    num::ParseIntError,
};

use anyhow::{Context as _, anyhow};
use blixard_rpc::{Code, Result, Router, RpcError, Status, Streaming, iroh_service, message};

use crate::each_transport::on_each_transport;

#[message]
#[derive(Debug, thiserror::Error)]
#[error("full")]
struct QuotaError {
    left: u64,
}

#[derive(Debug, thiserror::Error, RpcError)]
enum StoreError {
    #[error("{0} is not below {1}")]
    Range(u8, u8),
    #[error(transparent)]
    Quota(#[from] QuotaError),
    #[error("no number")]
    #[rpc(code = "INVALID_ARGUMENT")]
    Parse(#[from] ParseIntError),
    #[error("cannot read {name}")]
    Read { name: String, source: io::Error },
    #[error(transparent)]
    Call(#[from] Status),
}

#[derive(Debug, thiserror::Error, RpcError)]
enum AppError {
    #[error("busy")]
    Busy,
    #[error(transparent)]
    #[rpc(status)]
    Other(#[from] anyhow::Error),
}

type Done = Result<(), StoreError>;
type Listed<T> = Result<Vec<T>, AppError>;

#[iroh_service]
trait Failing {
    async fn store(&self, text: &str) -> Done {
        match text.parse()? {
            0 => Err(QuotaError { left: 3 }.into()),
            1 => Err(StoreError::Read {
                name: "a".into(),
                source: io::Error::other("secret"),
            }),
            number => Err(StoreError::Range(number, 2)),
        }
    }
    async fn watch(&self) -> Result<Streaming<(), StoreError>> {
        Ok(Streaming::new(tokio_stream::once(Err(StoreError::Range(
            1, 0,
        )))))
    }
    async fn list(&self, is_busy: bool) -> Listed<u32> {
        Err(if is_busy {
            AppError::Busy
        } else {
            anyhow!("broken").into()
        })
    }
    async fn any(&self) -> anyhow::Result<()> {
        Err(io::Error::new(ErrorKind::NotFound, "secret")).context("no settings")
    }
    async fn open(&self) -> io::Result<()> {
        Err(io::Error::new(ErrorKind::PermissionDenied, "locked"))
    }
    async fn read(&self) -> io::Result<Streaming<(), io::Error>> {
        Ok(Streaming::new(tokio_stream::once(Err(
            ErrorKind::UnexpectedEof.into(),
        ))))
    }
}

impl Failing for () {}

#[tokio::test]
async fn callers_receive_errors_without_their_causes() {
    on_each_transport(
        || Router::new().add(FailingServer::new(())),
        async |channel| {
            let client = FailingClient::new(channel);
            assert!(matches!(
                client.store("7").await,
                Err(StoreError::Range(7, 2))
            ));
            assert!(matches!(
                client.store("0").await,
                Err(StoreError::Quota(QuotaError { left: 3 }))
            ));
            for (text, expected) in [
                ("x", (Code::InvalidArgument, "no number")),
                ("1", (Code::Internal, "cannot read a")),
            ] {
                let Err(StoreError::Call(status)) = client.store(text).await else {
                    panic!("{text}")
                };
                assert_eq!((status.code(), status.message()), expected);
            }
            assert!(matches!(
                client.watch().await.unwrap().collect().await,
                Err(StoreError::Range(1, 0))
            ));
            assert!(matches!(client.list(true).await, Err(AppError::Busy)));
            let logged = "the server has logged the reason with the error id";
            let text = client.list(false).await.unwrap_err().to_string();
            assert!(text.starts_with(&format!("UNKNOWN: {logged}")), "{text}");
            let text = client.any().await.unwrap_err().to_string();
            assert!(text.starts_with(&format!("NOT_FOUND: {logged}")), "{text}");
            assert_eq!(
                client.open().await.unwrap_err().kind(),
                ErrorKind::PermissionDenied
            );
            let read = async { client.read().await?.collect().await };
            assert_eq!(read.await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        },
    )
    .await;
}

#[test]
fn causes_stay_in_the_status_of_the_server() {
    let read = StoreError::Read {
        name: "a".into(),
        source: io::Error::other("secret"),
    };
    for status in [
        Status::from(read),
        anyhow!("secret").context("outer").into(),
    ] {
        assert_eq!(
            status.source().unwrap().source().unwrap().to_string(),
            "secret"
        );
    }
}

#[test]
fn a_status_passes_through_other_errors() {
    let status = || Status::aborted("again");
    for passed in [
        Status::from(anyhow::Error::from(status())),
        io::Error::from(status()).into(),
        anyhow!("cause").context(status()).into(),
    ] {
        assert_eq!(passed.to_string(), "ABORTED: again");
    }
    assert_eq!(
        Status::from(anyhow::Error::from(status()).context("outer")).to_string(),
        "ABORTED: outer"
    );
}
