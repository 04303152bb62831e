//! The parts of an error that stay on the server: the text of a foreign error, and the metadata of a backend.

use std::{env, io, process::Command};

use anyhow::{Context as _, anyhow};
use blixard_rpc::{
    CallOptions, Channel, Code, Context, Dispatch as _, Memory, Relay, ResponseMetadata, Result,
    Router, RpcError, Status, Streaming,
    call::{Body, Request, Response},
    connect, iroh_service,
    middleware::{Authorize, Caller, Next, from_fn, from_tower},
    serve,
};

use crate::each_transport::{channels, on_each_transport};

const SECRET: &str = "postgres://shop:hunter2@db";

#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {SECRET}")]
struct DriverError;

fn io_error() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionRefused, SECRET)
}

#[derive(Debug, thiserror::Error, RpcError)]
enum ShopError {
    #[error(transparent)]
    Transparent(#[from] DriverError),
    #[error("no file: {0}")]
    #[rpc(code = "NOT_FOUND")]
    File(#[source] io::Error),
    #[error("query {name} failed: {:?}", .source)]
    Query { name: String, source: anyhow::Error },
    #[error("cannot log in at {url}")]
    Login {
        #[not_sent]
        url: String,
    },
    #[error("the stock says: {0}")]
    Stock(#[source] io::Error),
    #[error(transparent)]
    Other(#[from] Status),
}

/// Returns a foreign error in each of its forms.
fn foreign(form: usize) -> Option<(Status, Code)> {
    let boxed: Box<dyn std::error::Error + Send + Sync> = SECRET.into();
    let query = ShopError::Query {
        name: "orders".into(),
        source: anyhow!(SECRET),
    };
    let quoted = Status::from(io_error());
    let forms: [(Status, Code); _] = [
        (io_error().into(), Code::Unavailable),
        (anyhow::Error::from(DriverError).into(), Code::Unknown),
        (anyhow!("cause").context(SECRET).into(), Code::Unknown),
        (
            anyhow!(io_error()).context("no orders").into(),
            Code::Unavailable,
        ),
        (
            anyhow!(Status::aborted("again")).context(SECRET).into(),
            Code::Aborted,
        ),
        (boxed.into(), Code::Unknown),
        (ShopError::Transparent(DriverError).into(), Code::Unknown),
        (ShopError::File(io_error()).into(), Code::NotFound),
        (query.into(), Code::Unknown),
        (
            ShopError::Login { url: SECRET.into() }.into(),
            Code::Unknown,
        ),
        (
            tonic::Status::from_error(DriverError.into()).into(),
            Code::Unknown,
        ),
        (
            tonic::Status::from(Status::from(io_error())).into(),
            Code::Unavailable,
        ),
        (
            Status::internal(format!("failed: {quoted}")).with_source(quoted),
            Code::Internal,
        ),
    ];
    forms.into_iter().nth(form)
}

#[iroh_service(package = "private.v1")]
trait Shop {
    async fn fail(&self, form: u32) -> Result<()> {
        foreign(form as usize).map_or(Ok(()), |(status, _)| Err(status))
    }
    async fn upload(&self, _parts: Streaming<u32>) -> anyhow::Result<()> {
        Err(DriverError).context("no upload")
    }
    async fn watch(&self) -> Result<Streaming<u32, io::Error>> {
        Ok(Streaming::new(tokio_stream::iter([Ok(1), Err(io_error())])))
    }
    async fn stock(&self) -> Result<(), ShopError> {
        Err(ShopError::Stock(Status::not_found("sold out").into()))
    }
}

impl Shop for () {}

fn shop() -> Router {
    Router::new().add(ShopServer::new(()))
}

/// Checks that a caller has only the code and an identifier, and prints the identifier.
#[track_caller]
fn report(status: &Status, code: Code) {
    assert!(
        !format!("{status:?} {status:#?}").contains("hunter2"),
        "{status:?}"
    );
    assert_eq!(status.code(), code, "{status:?}");
    println!(
        "received {}",
        &status.message()[status.message().find("error id").unwrap()..]
    );
}

#[tokio::test]
#[ignore = "runs in a process of its own, whose standard error is the log"]
async fn calls_that_fail_with_foreign_errors() {
    on_each_transport(shop, async |channel| {
        let client = ShopClient::new(channel);
        let mut form = 0;
        while let Err(status) = client.fail(form).await {
            report(&status, foreign(form as usize).unwrap().1);
            form += 1;
        }
        assert!(foreign(form as usize).is_none());
        let upload = client.upload(Streaming::from_iter([1])).await;
        report(&upload.unwrap_err().into(), Code::Unknown);
        let items = client.watch().await.unwrap().collect().await;
        report(&items.unwrap_err().into(), Code::Unavailable);
    })
    .await;

    let layers: [fn() -> Router; 3] = [
        || shop().layer(Authorize::new(|_: &Caller<'_>| Err(io_error().into()))),
        || shop().layer(from_fn(async |_: Request, _: Next| Err(io_error().into()))),
        || {
            let fail = |_: Request| async { Err::<Response, _>(io_error()) };
            shop().layer(from_tower(tower::layer::layer_fn(move |_: Next| {
                tower::service_fn(fail)
            })))
        },
    ];
    for (router, code) in
        layers
            .into_iter()
            .zip([Code::Unavailable, Code::Unavailable, Code::Unknown])
    {
        on_each_transport(router, async |channel| {
            report(&ShopClient::new(channel).fail(99).await.unwrap_err(), code);
        })
        .await;
    }

    let server = serve(shop()).bind("127.0.0.1:0").grpc("127.0.0.1:0");
    let server = server
        .admit(async |_| Err(io_error().into()))
        .spawn()
        .await
        .unwrap();
    for target in [
        server.ticket().to_string(),
        format!("http://{}", server.grpc_addr().unwrap()),
    ] {
        let call = async { ShopClient::new(connect(target).await?).fail(99).await };
        report(&call.await.unwrap_err(), Code::Unavailable);
    }
}

#[test]
fn the_identifier_of_a_foreign_error_finds_its_text_in_the_log() {
    let name = "call::private_errors::calls_that_fail_with_foreign_errors";
    let mut command = Command::new(env::current_exe().unwrap());
    let output = command
        .args(["--exact", name, "--ignored", "--nocapture"])
        .output()
        .unwrap();
    let [callers, log] =
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{callers}{log}");
    let ids = Vec::from_iter(
        callers
            .split("received ")
            .skip(1)
            .map(|rest| &rest[.."error id 0123456789ab".len()]),
    );
    assert!(ids.len() > 70, "{callers}");
    for id in ids {
        let lines = Vec::from_iter(log.lines().filter(|line| line.contains(id)));
        assert!(
            matches!(lines[..], [line] if line.contains(SECRET)),
            "{id}: {lines:?}"
        );
    }
}

#[tokio::test]
async fn a_status_inside_of_a_variant_reaches_the_caller() {
    on_each_transport(shop, async |channel| {
        let status = Status::from(ShopClient::new(channel).stock().await.unwrap_err());
        assert_eq!(status.to_string(), "NOT_FOUND: sold out");
    })
    .await;
}

#[tokio::test]
async fn a_client_reads_its_own_foreign_errors() {
    on_each_transport(shop, async |channel| {
        let layer = from_fn(async |_: Request, _: Next| Err(io_error().into()));
        let client = ShopClient::new(Channel::new(blixard_rpc::Layer::layer(&layer, channel)));
        assert_eq!(client.fail(99).await.unwrap_err().message(), SECRET);
    })
    .await;
}

#[tokio::test]
async fn a_gateway_does_not_pass_on_the_foreign_error_of_its_login() {
    let backend = serve(shop()).bind("127.0.0.1:0").spawn().await.unwrap();
    let login = connect(backend.ticket()).on_connect(async |_| Err(io_error().into()));
    let channel = login.lazy().await.unwrap();
    let own = ShopClient::new(channel.clone()).fail(99).await.unwrap_err();
    assert!(own.message().contains(SECRET), "{own}");
    let gateway = || Router::new().fallback(Relay::new(channel.clone()));
    on_each_transport(gateway, async |channel| {
        report(
            &ShopClient::new(channel).fail(99).await.unwrap_err(),
            Code::Unavailable,
        );
    })
    .await;
}

#[iroh_service(package = "private.v1")]
trait Backend {
    async fn find(&self, cx: &Context) -> Result<()> {
        cx.set_header("set-cookie", "of-the-backend")?;
        Err(Status::not_found("no such order"))
    }
    async fn list(&self, cx: &Context) -> Result<Streaming<u32>> {
        cx.set_trailer("set-cookie", "of-the-backend")?;
        Ok(Streaming::new(tokio_stream::iter([
            Ok(1),
            Err(Status::not_found("no such order")),
        ])))
    }
}

impl Backend for () {}

#[iroh_service(package = "private.v1")]
trait Gateway {
    async fn plain(&self, cx: &Context) -> Result<()>;
    async fn typed(&self) -> Result<(), ShopError>;
    async fn any(&self) -> anyhow::Result<()>;
    async fn streamed(&self) -> Result<Streaming<u32>>;
    async fn raw(&self) -> Result<()>;
    async fn of_tonic(&self) -> Result<()>;
    async fn copied(&self) -> Result<()>;
}

async fn find(backend: &Channel) -> Result<()> {
    BackendClient::new(backend.clone())
        .find(&Context::background())
        .await
}

impl Gateway for Channel {
    async fn plain(&self, cx: &Context) -> Result<()> {
        cx.set_trailer("own", "of the context")?;
        let mut status = find(self).await.unwrap_err();
        assert_eq!(status.metadata().get("set-cookie"), Some("of-the-backend"));
        status.metadata_mut().append("own", "of the status")?;
        Err(status)
    }
    async fn typed(&self) -> Result<(), ShopError> {
        Ok(find(self).await?)
    }
    async fn any(&self) -> anyhow::Result<()> {
        Ok(find(self).await?)
    }
    async fn streamed(&self) -> Result<Streaming<u32>> {
        BackendClient::new(self.clone())
            .list(&Context::background())
            .await
    }
    async fn raw(&self) -> Result<()> {
        let request = Request::by_path("/private.v1.Backend/Find", Body::one(Default::default()));
        self.dispatch(request)
            .await?
            .body
            .next()
            .await
            .transpose()
            .map(drop)
    }
    async fn of_tonic(&self) -> Result<()> {
        let mut status = tonic::Status::not_found("no such order");
        status
            .metadata_mut()
            .insert("set-cookie", "of-the-backend".parse().unwrap());
        Err(status.into())
    }
    async fn copied(&self) -> Result<()> {
        let status = find(self).await.unwrap_err();
        Err(status.clone().with_metadata(status.metadata().clone()))
    }
}

fn backend() -> Router {
    Router::new().add(BackendServer::new(()))
}

#[track_caller]
fn cookie(error: impl Into<Status>) -> bool {
    let status = error.into();
    assert_eq!(status.to_string(), "NOT_FOUND: no such order");
    status.metadata().get("set-cookie").is_some()
}

#[tokio::test]
async fn only_forwarding_passes_on_the_metadata_of_a_backend() {
    let (backends, _server) = channels(&backend).await;
    for backend in backends {
        assert!(!cookie(tonic::Status::from(
            find(&backend).await.unwrap_err()
        )));
        let gateway = || Router::new().add(GatewayServer::new(backend.clone()));
        on_each_transport(gateway, async |channel| {
            let seen = ResponseMetadata::new();
            let client = GatewayClient::new(channel).with(CallOptions::new().capture(&seen));
            assert!(!cookie(
                client.plain(&Context::background()).await.unwrap_err()
            ));
            let trailers = seen.trailers();
            assert_eq!(
                Vec::from_iter(trailers.get_all("own")),
                ["of the status", "of the context"]
            );
            assert!(!cookie(client.typed().await.unwrap_err()));
            assert!(!cookie(client.any().await.unwrap_err()));
            assert!(!cookie(
                client
                    .streamed()
                    .await
                    .unwrap()
                    .collect()
                    .await
                    .unwrap_err()
            ));
            assert!(!cookie(client.raw().await.unwrap_err()));
            assert!(!cookie(client.of_tonic().await.unwrap_err()));
            assert!(cookie(client.copied().await.unwrap_err()));
        })
        .await;

        let asking = || {
            let backend = backend.clone();
            shop().layer(from_fn(move |request: Request, next: Next| {
                let backend = backend.clone();
                async move {
                    find(&backend).await?;
                    next.run(request).await
                }
            }))
        };
        on_each_transport(asking, async |channel| {
            assert!(!cookie(
                ShopClient::new(channel).fail(99).await.unwrap_err()
            ));
        })
        .await;

        for upstream in [Channel::new(Relay::new(backend.clone())), backend] {
            let relay = || Router::new().fallback(upstream.clone());
            on_each_transport(relay, async |channel| {
                assert!(cookie(find(&channel).await.unwrap_err()));
            })
            .await;
        }
    }
}

#[tokio::test]
async fn debug_shows_no_values_of_metadata() {
    let layer = from_fn(async |request: Request, next: Next| {
        assert!(!format!("{request:?}").contains("hunter2"));
        next.run(request).await
    });
    let rule = Authorize::new(|caller: &Caller<'_>| {
        assert!(!format!("{caller:?}").contains("hunter2"));
        Ok(())
    });
    let seen = ResponseMetadata::new();
    let options = CallOptions::new()
        .metadata("x-api-key", SECRET)
        .capture(&seen);
    let client = BackendClient::new(Memory::new(backend().layer(layer).layer(rule))).with(options);
    let status = client.find(&Context::background()).await.unwrap_err();
    let mut of_tonic = tonic::Status::from_error(DriverError.into());
    of_tonic
        .metadata_mut()
        .insert("token", "of-the-backend".parse().unwrap());
    let text = format!("{client:?} {seen:?} {status:?} {status:#?}");
    assert!(
        text.contains("set-cookie") && !text.contains("hunter2"),
        "{text}"
    );
    let text = format!("{text} {:#?}", Status::from(of_tonic));
    assert!(!text.contains("of-the-backend"), "{text}");
}
