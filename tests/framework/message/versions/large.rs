//! Schemas with hundreds of fields.

use blixard_rpc::{
    Code, Result, Router, RpcError, Status, Streaming, iroh_service, message,
    middleware::{Authorize, Caller},
};

use super::ways::{Way, grpc, iroh, relayed};

/// Declares a version whose `Large` reaches one type of 26 fields for each name.
macro_rules! version {
    ($version:ident { $($last:tt)* }) => {
        version!($version { $($last)* } A B C D E F G H I J K L M N O P Q R S T U V W X Y Z AA BB CC DD EE FF GG HH II JJ);
    };
    ($version:ident { $($last:tt)* } $($name:ident)*) => {
        #[allow(non_snake_case, clippy::upper_case_acronyms)]
        mod $version {
            use super::*;

            $(#[message] struct $name {
                a: u8, b: u8, c: u8, d: u8, e: u8, f: u8, g: u8, h: u8, i: u8, j: u8, k: u8, l: u8, m: u8,
                n: u8, o: u8, p: u8, q: u8, r: u8, s: u8, t: u8, u: u8, v: u8, w: u8, x: u8, y: u8, z: u8,
            })*

            #[message]
            #[derive(Default)]
            pub(super) struct Large { $($name: Option<$name>,)* $($last)* }

            #[derive(RpcError)]
            pub(super) enum Error {
                #[rpc(message = "rejected")]
                Rejected(Box<Large>),
                #[rpc(status)]
                Other(Status),
            }

            impl std::fmt::Debug for Error {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    write!(f, "{self}")
                }
            }

            #[iroh_service]
            pub(super) trait Api {
                async fn reject(&self) -> Result<(), Error> {
                    Err(Error::Rejected(Box::default()))
                }
                async fn put(&self, _large: Large) -> Result<()> {
                    Ok(())
                }
                async fn upload(&self, large: Streaming<Large>) -> Result<()> {
                    large.collect().await.map(drop)
                }
            }

            impl Api for () {}
        }
    };
}

version!(old {});
version!(new { more: Option<u32> });

#[tokio::test]
async fn a_schema_with_a_thousand_fields_is_compared() {
    async fn check(way: impl AsyncFn(Router) -> Way, compares_streams: bool) {
        use old::Api as _;
        let uploads = || Streaming::from_iter([old::Large::default()]);
        let (channel, _server) = way(old::ApiServer::new(()).into()).await;
        old::ApiClient::new(channel)
            .upload(uploads())
            .await
            .unwrap();

        let (channel, _server) = way(new::ApiServer::new(()).into()).await;
        let client = old::ApiClient::new(channel);
        client.put(old::Large::default()).await.unwrap();
        match client.upload(uploads()).await {
            Ok(()) => assert!(compares_streams),
            Err(status) => {
                assert!(
                    !compares_streams && status.code() == Code::FailedPrecondition,
                    "{status}"
                );
                assert!(
                    status.message().contains("too large for a comparison"),
                    "{status}"
                );
            }
        }
    }
    check(iroh, true).await;
    check(grpc, false).await;
    check(relayed, false).await;
}

#[tokio::test]
async fn a_large_error_of_another_version_is_decoded_only_after_a_comparison() {
    use old::Api as _;
    let router = Router::from(new::ApiServer::new(()));
    let refuse = Authorize::new(|_: &Caller<'_>| Err(new::Error::Rejected(Box::default()).into()));
    for (router, is_compared) in [(router.clone().layer(refuse), false), (router, true)] {
        let (channel, _server) = grpc(router).await;
        let error = old::ApiClient::new(channel).reject().await.unwrap_err();
        assert_eq!(
            matches!(error, old::Error::Rejected(_)),
            is_compared,
            "{error}"
        );
    }
}
