//! Borrowed arguments, and arguments beside a stream.

use std::path::{Path, PathBuf};

use blixard_rpc::{
    Code, Context as Call, Dispatch as _, Memory, Result, Router, Streaming,
    call::{Body, Request},
    codec::Codec,
    iroh_service, message,
};
use bytes::Bytes;

use crate::{each_transport::on_each_transport, message::encode};

/// Has no `Clone`.
#[message]
#[derive(Debug)]
struct Query {
    limit: u32,
}

macro_rules! search {
    ($name:ident, $text:ty, $bytes:ty, $path:ty, $one:ty, $many:ty) => {
        #[iroh_service(name = "Search")]
        trait $name {
            async fn text(&self, text: $text) -> Result<String> {
                Ok(format!("{text:?}"))
            }
            async fn bytes(&self, bytes: $bytes) -> Result<String> {
                Ok(format!("{bytes:?}"))
            }
            async fn path(&self, path: $path) -> Result<String> {
                Ok(format!("{path:?}"))
            }
            async fn one(&self, cx: $one) -> Result<String> {
                Ok(format!("{cx:?}"))
            }
            async fn many(&self, many: $many) -> Result<String> {
                Ok(format!("{many:?}"))
            }
            async fn all(
                &self,
                one: $one,
                #[tag(9)] text: $text,
                #[tag(2)] bytes: $bytes,
                owned: u8,
                many: $many,
            ) -> Result<String> {
                Ok(format!("{one:?} {text} {bytes:?} {owned} {many:?}"))
            }
        }

        impl $name for () {}
    };
}

type Key = [u8];

search!(Borrowed, &str, &Key, &Path, &Query, &[Query]);
search!(Owned, String, Vec<u8>, PathBuf, Query, Vec<Query>);

#[tokio::test]
async fn borrowed_arguments_equal_owned_ones() {
    let [borrowed, owned] = [BorrowedService::descriptor(), OwnedService::descriptor()];
    assert_eq!(borrowed.proto().unwrap(), owned.proto().unwrap());
    assert_eq!(borrowed.fingerprint(), owned.fingerprint());
    let routers: [fn() -> Router; 2] = [
        || Router::new().add(BorrowedServer::new(())),
        || Router::new().add(OwnedServer::new(())),
    ];
    for router in routers {
        on_each_transport(router, async |channel| {
            let (client, queries) = (BorrowedClient::new(channel), [Query { limit: 7 }]);
            assert_eq!(client.text("ä").await.unwrap(), r#""ä""#);
            assert_eq!(client.bytes(&[0, 255]).await.unwrap(), "[0, 255]");
            assert_eq!(client.path(Path::new("a")).await.unwrap(), r#""a""#);
            assert_eq!(client.one(&queries[0]).await.unwrap(), "Query { limit: 7 }");
            assert_eq!(client.many(&queries).await.unwrap(), "[Query { limit: 7 }]");
            let all = client.all(&queries[0], "a", &[1], 2, &queries).await;
            assert_eq!(
                all.unwrap(),
                "Query { limit: 7 } a [1] 2 [Query { limit: 7 }]"
            );
        })
        .await;
    }
}

#[iroh_service]
trait Files {
    async fn upload(&self, name: String, chunks: Streaming<Bytes>) -> Result<(String, Vec<Bytes>)> {
        Ok((name, chunks.collect().await?))
    }

    /// Answers without a look at the stream.
    async fn greet(
        &self,
        _call: &Call,
        _times: Streaming<prost_types::Duration>,
        name: &str,
    ) -> Result<Streaming<String>> {
        Ok(Streaming::from_iter([name.to_owned()]))
    }

    async fn wait(&self, call: &Call, _time: prost_types::Duration) -> Result<String> {
        Ok(call.peer().to_string())
    }
}

impl Files for () {}

#[tokio::test]
async fn the_context_can_have_any_name() {
    let files = FilesClient::new(Memory::new(FilesServer::new(())));
    assert_eq!(
        files
            .wait(&Call::background(), Default::default())
            .await
            .unwrap(),
        "memory"
    );
    assert!(
        FilesService::descriptor()
            .proto()
            .unwrap()
            .contains("rpc Wait(google.protobuf.Duration)")
    );
}

#[tokio::test]
async fn arguments_arrive_before_the_items() {
    on_each_transport(
        || Router::new().add(FilesServer::new(())),
        async |channel| {
            let files = FilesClient::new(channel);
            for (name, chunks) in [
                ("", vec![]),
                ("a", vec![Bytes::new(), vec![7; 100_000].into(), "b".into()]),
            ] {
                let uploaded = files
                    .upload(name.into(), Streaming::from_iter(chunks.clone()))
                    .await;
                assert_eq!(uploaded.unwrap(), (name.into(), chunks));
            }
            let (_sender, silent) = Streaming::strict_channel(1);
            let mut names = files
                .greet(&Call::background(), silent, "ada")
                .await
                .unwrap();
            assert_eq!(names.next().await.unwrap().unwrap(), "ada");
        },
    )
    .await;
}

#[tokio::test]
async fn a_stream_without_its_arguments_is_refused() {
    let item = encode(&FilesUploadRequest::Item("a".into()), Codec::Protobuf);
    for body in [Body::empty(), Body::one(item)] {
        let request = Request::new(
            &FilesService::descriptor().methods[0],
            Codec::Protobuf,
            body,
        );
        let error = Memory::new(FilesServer::new(()))
            .dispatch(request)
            .await
            .unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    }
}
