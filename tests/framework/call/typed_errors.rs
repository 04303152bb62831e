//! Typed errors arrive as their variant, whatever their size and the shape of the call.

use blixard_rpc::{
    Channel, Code, Relay, Result, Router, RpcError, Status, Streaming, iroh_service,
};
use futures_util::stream;

use super::work::{Way, start};

#[derive(Debug, RpcError)]
enum BuildError {
    #[rpc(code = "FAILED_PRECONDITION", message = "the build has failed")]
    Failed { output: String },
    #[rpc(status, from = (std::io::Error, anyhow::Error))]
    Other(Status),
}

#[iroh_service]
trait Builder {
    async fn build(&self, bytes: u32) -> Result<(), BuildError>;
    async fn refuse_log(&self, bytes: u32) -> Result<Streaming<u32, BuildError>, BuildError>;
    async fn break_log(&self, bytes: u32) -> Result<Streaming<u32, BuildError>, BuildError>;
    async fn refuse_upload(&self, bytes: u32, parts: Streaming<u32>) -> Result<(), BuildError>;
    async fn refuse_session(
        &self,
        bytes: u32,
        parts: Streaming<u32>,
    ) -> Result<Streaming<u32, BuildError>, BuildError>;
    async fn read(&self, path: String) -> Result<u64, BuildError>;
}

struct Broken;

fn failed(bytes: u32) -> BuildError {
    BuildError::Failed {
        output: "x".repeat(bytes as usize),
    }
}

impl Builder for Broken {
    async fn build(&self, bytes: u32) -> Result<(), BuildError> {
        Err(failed(bytes))
    }

    async fn refuse_log(&self, bytes: u32) -> Result<Streaming<u32, BuildError>, BuildError> {
        Err(failed(bytes))
    }

    async fn break_log(&self, bytes: u32) -> Result<Streaming<u32, BuildError>, BuildError> {
        Ok(Streaming::new(stream::iter([
            Ok(0),
            Ok(1),
            Ok(2),
            Err(failed(bytes)),
        ])))
    }

    async fn refuse_upload(&self, bytes: u32, _: Streaming<u32>) -> Result<(), BuildError> {
        Err(failed(bytes))
    }

    async fn refuse_session(
        &self,
        bytes: u32,
        _: Streaming<u32>,
    ) -> Result<Streaming<u32, BuildError>, BuildError> {
        Err(failed(bytes))
    }

    async fn read(&self, path: String) -> Result<u64, BuildError> {
        Ok(std::fs::metadata(path)?.len())
    }
}

async fn check_all_shapes(channel: Channel, bytes: u32, route: &str) {
    let (builder, endless) = (BuilderClient::new(channel), || {
        Streaming::new(stream::pending())
    });
    let mut log = builder.break_log(bytes).await.unwrap();
    for line in 0..3 {
        assert_eq!(log.next().await.unwrap().unwrap(), line, "{route}");
    }
    let errors = [
        builder.build(bytes).await,
        builder.refuse_log(bytes).await.map(drop),
        log.collect().await.map(drop),
        builder.refuse_upload(bytes, endless()).await,
        async {
            builder
                .refuse_session(bytes, endless())
                .await?
                .collect()
                .await
                .map(drop)
        }
        .await,
    ];
    for (shape, error) in errors.into_iter().enumerate() {
        match error {
            Err(BuildError::Failed { output }) => assert_eq!(output.len(), bytes as usize),
            other => panic!("{route}, shape {shape}, {bytes} bytes: {other:?}"),
        }
    }
}

#[tokio::test]
async fn an_error_may_be_as_long_as_a_message() {
    let server = start(BuilderServer::new(Broken)).await;
    for way in Way::ALL {
        let channel = way.to(&server).await;
        for bytes in (5_900..6_200)
            .step_by(20)
            .chain([0, 32_000, 33_000, 70_000, 10 << 20])
        {
            check_all_shapes(channel.clone(), bytes, &format!("{way:?}")).await;
        }
    }
}

#[tokio::test]
async fn a_long_error_passes_a_relay() {
    let server = start(BuilderServer::new(Broken)).await;
    for back in [Way::Iroh, Way::Grpc] {
        let gateway = start(Router::new().fallback(Relay::new(back.to(&server).await))).await;
        for front in [Way::Iroh, Way::Grpc] {
            for bytes in [10_000, 1 << 20] {
                check_all_shapes(
                    front.to(&gateway).await,
                    bytes,
                    &format!("{front:?} to {back:?}"),
                )
                .await;
            }
        }
    }
}

#[tokio::test]
async fn the_question_mark_converts_the_errors_that_the_enum_names() {
    let server = start(BuilderServer::new(Broken)).await;
    for way in Way::ALL {
        let read = BuilderClient::new(way.to(&server).await)
            .read("/no/such/secret".into())
            .await;
        let Err(BuildError::Other(status)) = read else {
            panic!("{way:?}: {read:?}")
        };
        assert_eq!(status.code(), Code::NotFound);
        assert!(status.message().contains("error id"), "{status}");
    }
}
