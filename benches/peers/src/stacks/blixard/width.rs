//! blixard-rpc with `serve` and `connect` and their defaults, with one service for each kind of type.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use blixard_rpc::{
    Channel, Router, connect, serve,
    setup::Serving,
    transcode::{Transcoder, descriptors, find_method},
    transport::grpc::GrpcServer,
};

use crate::{
    Outcome,
    driver::process::socket_path,
    messages::shapes::{Shape, for_shapes},
    net::{self, Net},
    workloads::width::{Call, Caller, Case, Interface, Types, caller, json},
};

/// Declares the service for one kind of type. `$type` names the type of a shape, and `$convert` creates it from that of prost.
macro_rules! service {
    ($module:ident($package:literal $(, $setting:ident)?) $type:ident $convert:path; $($shape:ident $method:ident),*) => {
        mod $module {
            use blixard_rpc::{Channel, Result, Streaming, iroh_service};

            use crate::{
                Outcome,
                messages::shapes::{self, Shape, pb},
                workloads::width::{Call, Caller, Case, ONE_WAY_BURST, caller, echo, expect},
            };

            $(type $shape = $type!($shape);)*

            #[iroh_service(package = $package $(, $setting)?)]
            pub(crate) trait Width {
                $(async fn $method(&self, message: $shape) -> Result<$shape> { Ok(message) })*

                #[rpc(oneway)]
                async fn note(&self, item: Small) {
                    drop(item);
                }

                async fn download(&self, id: u64, name: String, count: u64) -> Result<Streaming<Small>> {
                    let item: Small = $convert(&pb::Small { id, name }).expect("the schemas are the same");
                    Ok(Streaming::from_iter((0..count).map(move |_| item.clone())))
                }

                async fn upload(&self, mut items: Streaming<Small>) -> Result<u64> {
                    let mut count = 0;
                    while items.next().await.transpose()?.is_some() {
                        count += 1;
                    }
                    Ok(count)
                }
            }

            impl Width for () {}

            pub(crate) fn prepare(case: &Case, channel: Channel) -> Outcome<Caller> {
                let client = WidthClient::new(channel);
                let item: Small = $convert(&case.message::<pb::Small>())?;
                Ok(match case.call {
                    Call::OneWay => caller((client, item), |(client, item)| async move {
                        for _ in 0..ONE_WAY_BURST {
                            client.note(item.clone()).await;
                        }
                        Ok(client.flush().await?)
                    }),
                    Call::Download(count) => caller((client, case.message::<pb::Small>()), move |(client, item)| async move {
                        let (mut items, mut received) = (client.download(item.id, item.name, count).await?, 0);
                        while items.next().await.transpose()?.is_some() {
                            received += 1;
                        }
                        expect(received == count)
                    }),
                    Call::Upload(count) => caller((client, item), move |(client, item)| async move {
                        let items = Streaming::from_iter((0..count).map(move |_| item.clone()));
                        expect(client.upload(items).await? == count)
                    }),
                    _ => match case.shape {
                        $(Shape::$shape => {
                            let message: $shape = $convert(&case.message::<pb::$shape>())?;
                            echo(client, message, |client, message| async move { Ok(client.$method(message).await?) })
                        })*
                    },
                })
            }
        }
    };
}

macro_rules! as_message {
    ($shape:ident) => {
        shapes::$shape
    };
}
macro_rules! as_serde { ($shape:ident) => { shapes::Serde<pb::$shape> }; }
macro_rules! as_prost {
    ($shape:ident) => {
        pb::$shape
    };
}

for_shapes!(service with_messages("width.message") as_message shapes::to_message;);
for_shapes!(service with_serde("width.serde", serde) as_serde shapes::to_serde;);
for_shapes!(service with_prost("width.prost") as_prost shapes::to_prost;);

fn router() -> Router {
    Router::new()
        .add(with_messages::WidthServer::new(()))
        .add(with_serde::WidthServer::new(()))
        .add(with_prost::WidthServer::new(()))
}

/// Starts a server, and returns its target.
pub(crate) async fn start(interface: Interface) -> Outcome<(String, Serving)> {
    let server = match interface {
        Interface::Iroh | Interface::Python => serve(router()).bind(Net::LOOPBACK.bind()),
        Interface::Unix => serve(router()).local(socket_path()),
        Interface::Json => serve(router()).grpc_with(Net::LOOPBACK.bind(), |router| {
            GrpcServer::new(router).connect_protocol()
        }),
        _ => serve(router()).grpc(Net::LOOPBACK.bind()),
    };
    let server = server.spawn().await?;
    let target = server
        .grpc_url()
        .or_else(|| server.local_target().map(Into::into));
    Ok((target.unwrap_or_else(|| server.ticket()), server))
}

pub(crate) async fn serve_parent() -> Outcome<()> {
    Ok(serve(router()).stdio().await?)
}

/// Starts a child process with `command`, and returns its caller.
pub(crate) async fn prepare_child(case: &Case, command: Command) -> Outcome<Caller> {
    on_channel(case, connect("the child").child(command).await?)
}

/// Returns a caller that uses the Connect protocol with JSON.
pub(crate) async fn prepare_json(case: &Case, url: &str) -> Outcome<Caller> {
    let services = descriptors(&[with_messages::WidthService::descriptor()])?;
    let method = find_method(&services, &json::path(case.shape));
    let input = method.ok_or("the service lacks the method")?.input();
    let request: Vec<u8> = Transcoder::new(input)
        .to_json(case.protobuf().into())?
        .into();
    json::prepare(case, url, request.into()).await
}

/// Connects to a server over iroh, gRPC or a Unix socket, and returns its caller.
pub(crate) async fn prepare(case: &Case, target: &str) -> Outcome<Caller> {
    let channel = connect(target).await?;
    Ok(match case.call {
        Call::Connect => {
            // Like the rival, the client keeps its endpoint.
            let endpoint = net::endpoint(Net::LOOPBACK, b"").await?;
            let (case, target) = (*case, target.to_owned());
            caller((target, endpoint), move |(target, endpoint)| async move {
                let channel = match case.interface {
                    Interface::Iroh => connect(target).endpoint(endpoint).await?,
                    _ => connect(target).await?,
                };
                on_channel(&case, channel.clone())?().await?;
                Ok(channel.close().await?)
            })
        }
        Call::AfterLarge => {
            let large = Case {
                shape: Shape::Blob,
                bytes: 1 << 20,
                ..*case
            };
            let (large, began) = (on_channel(&large, channel.clone())?, Instant::now());
            while began.elapsed() < Duration::from_secs(1) {
                futures_util::future::try_join_all([(); 4].map(|()| large())).await?;
            }
            on_channel(case, channel)?
        }
        _ => on_channel(case, channel)?,
    })
}

fn on_channel(case: &Case, channel: Channel) -> Outcome<Caller> {
    match case.types {
        Types::Message => with_messages::prepare(case, channel),
        Types::Serde => with_serde::prepare(case, channel),
        Types::Prost => with_prost::prepare(case, channel),
    }
}
