//! A server and a client that compile with the released and the current library. `test_calls.py` connects the builds.
//!
//! ```text
//! released-peer serve               prints its ticket and its URL, and serves until its input ends
//! released-peer WAY TARGET          makes all kinds of calls; WAY is postcard, protobuf, grpc or offer
//! released-peer host FILE           prints a ticket with a secret, and serves with a key file until its input ends
//! released-peer socket PATH         prints its target, and serves on a Unix socket until its input ends
//! released-peer connect TARGET      makes all kinds of calls to that target; with `child`, to the program at TARGET
//! ```

use std::{collections::BTreeMap, env, error::Error, io, time::Duration};

use blixard_rpc::{
    CallOptions, Channel, Code, Context, Dispatch, ResponseMetadata, Result, Router, RpcError,
    Status, Streaming,
    call::{Request, Response},
    codec::Codec,
    iroh_service, message,
    transport::{
        grpc::{GrpcConnector, GrpcServer},
        iroh::{IrohConnector, IrohPeer, IrohServer, SecretKey, bind, presets},
    },
};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Parcel {
    text: String,
    offset: i64,
    weight: Option<f64>,
    labels: BTreeMap<String, u32>,
    parts: Vec<Part>,
}

#[message]
#[derive(Clone, Debug, PartialEq)]
enum Part {
    Empty,
    Data { bytes: Vec<u8> },
    Pause(Duration),
}

#[derive(Debug, RpcError)]
#[rpc(package = "released.v1")]
enum Refusal {
    #[rpc(code = "FAILED_PRECONDITION", message = "{missing} are missing")]
    TooLittle { missing: u32 },
    #[rpc(status)]
    Other(Status),
}

#[iroh_service(package = "released.v1")]
trait Shapes {
    /// Returns the parcel, and the metadata `token` as a header and a trailer.
    async fn echo(&self, cx: &Context, parcel: Parcel) -> Result<Parcel>;
    async fn count(&self, to: u32) -> Result<Streaming<u32>>;
    async fn total(&self, numbers: Streaming<u32>) -> Result<u32>;
    async fn chat(&self, lines: Streaming<String>) -> Result<Streaming<String>>;
    #[rpc(oneway)]
    async fn note(&self, text: String);
    /// Waits until this text is the latest note, and removes it.
    async fn noted(&self, text: String) -> Result<()>;
    async fn refuse(&self, missing: u32) -> Result<(), Refusal>;
    /// Sends one item before the refusal.
    async fn break_off(&self, missing: u32) -> Result<Streaming<u32>>;
    /// Notes when the caller drops the stream.
    async fn hold(&self) -> Result<Streaming<u32>>;
    /// Returns the seconds until the deadline.
    async fn remaining(&self, cx: &Context) -> Result<u64>;
    /// Makes all kinds of calls to the caller.
    async fn call_back(&self, cx: &Context) -> Result<()>;
}

#[iroh_service(package = "released.v1")]
trait Unserved {
    async fn call(&self) -> Result<()>;
}

#[derive(Default)]
struct Handler {
    note: watch::Sender<String>,
}

impl Shapes for Handler {
    async fn echo(&self, cx: &Context, parcel: Parcel) -> Result<Parcel> {
        let token = cx.metadata().get("token").unwrap_or("none");
        cx.set_header("first", token)?;
        cx.set_trailer("last", token)?;
        Ok(parcel)
    }

    async fn count(&self, to: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter(0..to))
    }

    async fn total(&self, numbers: Streaming<u32>) -> Result<u32> {
        Ok(numbers.collect().await?.into_iter().sum())
    }

    async fn chat(&self, lines: Streaming<String>) -> Result<Streaming<String>> {
        Ok(lines)
    }

    async fn note(&self, text: String) {
        self.note.send_replace(text);
    }

    async fn noted(&self, text: String) -> Result<()> {
        let _ = self.note.subscribe().wait_for(|it| *it == text).await;
        self.note.send_replace(String::new());
        Ok(())
    }

    async fn refuse(&self, missing: u32) -> Result<(), Refusal> {
        Err(Refusal::TooLittle { missing })
    }

    async fn break_off(&self, missing: u32) -> Result<Streaming<u32>> {
        let mut status = Status::from(Refusal::TooLittle { missing });
        status
            .metadata_mut()
            .append_bin("cause-bin", vec![0, 255])?;
        let (sender, stream) = Streaming::strict_channel(2);
        sender.send(1).await?;
        sender.fail(status).await?;
        Ok(stream)
    }

    async fn hold(&self) -> Result<Streaming<u32>> {
        let ((sender, stream), note) = (Streaming::strict_channel(1), self.note.clone());
        sender.send(1).await?;
        tokio::spawn(async move {
            sender.closed().await;
            note.send_replace("dropped".into());
        });
        Ok(stream)
    }

    async fn remaining(&self, cx: &Context) -> Result<u64> {
        Ok(cx.remaining().unwrap_or_default().as_secs())
    }

    async fn call_back(&self, cx: &Context) -> Result<()> {
        check(cx.caller()).await
    }
}

/// Hides the schema of the server, so that the client falls back to protobuf.
struct Protobuf(Channel);

impl Dispatch for Protobuf {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        assert_eq!(request.codec, Codec::Protobuf);
        self.0.dispatch(request).await
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let router = Router::new().add(ShapesServer::new(Handler::default()));
    match arguments[..] {
        ["host", key_file] => host(router, key_file).await,
        ["socket", path] => {
            let server = blixard_rpc::serve(router).local(path).spawn().await?;
            println!("{}", server.ticket());
            spawn_blocking(|| io::read_to_string(io::stdin())).await??;
            server.shutdown().await;
            Ok(())
        }
        ["connect", target] => Ok(check(blixard_rpc::connect(target).await?).await?),
        ["stdio"] => Ok(blixard_rpc::serve(router).stdio().await?),
        ["child", program] => {
            let mut command = std::process::Command::new(program);
            command.arg("stdio");
            Ok(check(blixard_rpc::connect("the child").child(command).await?).await?)
        }
        _ => use_a_transport(router, &arguments).await,
    }
}

async fn host(router: Router, key_file: &str) -> Result<(), Box<dyn Error>> {
    let server = blixard_rpc::serve(router)
        .key_file(key_file)
        .spawn()
        .await?;
    println!("{}", server.ticket());
    spawn_blocking(|| io::read_to_string(io::stdin())).await??;
    server.shutdown().await;
    Ok(())
}

/// Serves or calls without `serve` and `connect`, which would choose the transport and the codec.
async fn use_a_transport(router: Router, arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let endpoint = bind(presets::Minimal, SecretKey::generate()).await?;
    let connector = IrohConnector::new(endpoint.clone());
    let channel = match arguments[..] {
        ["serve"] => {
            let router = router.allow_everyone();
            let iroh = IrohServer::new(router.clone()).spawn(endpoint);
            let grpc = GrpcServer::new(router).bind("127.0.0.1:0").await?;
            let address = grpc.local_addr().ok_or("a TCP socket has an address")?;
            println!("{} http://{address}", iroh.peer().ticket());
            spawn_blocking(|| io::read_to_string(io::stdin())).await??;
            return Ok(());
        }
        ["postcard", ticket] => {
            let channel = Channel::new(connector.dial(ticket.parse::<IrohPeer>()?).await?);
            // The codec changes when the hello arrives, if the fingerprints of the schemas agree.
            let agreed = async {
                let channel = channel.terminal();
                while channel.codec(ShapesService::descriptor()) != Codec::Postcard {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            timeout(PATIENCE, agreed).await?;
            channel
        }
        ["protobuf", ticket] => {
            let connection = connector.dial(ticket.parse::<IrohPeer>()?).await?;
            Channel::new(Protobuf(Channel::new(connection)))
        }
        ["grpc", url] => Channel::new(GrpcConnector::new().dial(&url.parse()?).await?),
        ["offer", ticket] => blixard_rpc::connect(ticket).offer(router).await?,
        _ => {
            return Err(
                "the arguments are in the first lines of tests/compat/released/peer.rs".into(),
            );
        }
    };
    // First, so that the other calls show whether a refused call back harms the connection.
    let client = ShapesClient::new(channel.clone());
    let called_back = client.call_back(&Context::with_deadline(PATIENCE)).await;
    check(channel).await?;
    match called_back {
        Ok(()) => println!("called back"),
        Err(status) => println!("{status}"),
    }
    Ok(())
}

/// Makes all kinds of calls.
async fn check(channel: Channel) -> Result<()> {
    let client = ShapesClient::new(channel.clone()).with(CallOptions::new().deadline(PATIENCE));
    check_messages(&client).await?;
    check_streams(&client).await?;
    check_errors(&client).await?;
    let unserved = UnservedClient::new(channel.clone()).call().await;
    assert_eq!(unserved.map_err(|it| it.code()), Err(Code::Unimplemented));
    client.note("one-way".into()).await;
    channel.flush().await?;
    client.noted("one-way".into()).await
}

async fn check_messages(client: &ShapesClient) -> Result<()> {
    // Over iroh, the small message shares a lane, and the large one has a stream of its own.
    for size_bytes in [3, 1 << 20] {
        let bytes = vec![200; size_bytes];
        let parcel = Parcel {
            text: "Grüße".into(),
            offset: i64::MIN,
            weight: Some(0.0),
            labels: [("a".into(), 0), (String::new(), 7)].into(),
            parts: vec![Part::Empty, Part::Data { bytes }, Part::Pause(PATIENCE)],
        };
        let seen = ResponseMetadata::new();
        let client = client.with(CallOptions::new().metadata("token", "t").capture(&seen));
        assert!(client.echo(&Context::background(), parcel.clone()).await? == parcel);
        assert_eq!(seen.headers().get("first"), Some("t"));
        assert_eq!(seen.trailers().get("last"), Some("t"));
    }
    Ok(())
}

async fn check_streams(client: &ShapesClient) -> Result<()> {
    for to in [0, 1000] {
        assert_eq!(
            client.count(to).await?.collect().await?,
            Vec::from_iter(0..to)
        );
        assert_eq!(
            client.total(Streaming::from_iter(0..to)).await?,
            (0..to).sum::<u32>()
        );
    }
    let (sender, lines) = Streaming::strict_channel(1);
    let mut answers = client.chat(lines).await?;
    for line in ["over", "", "out"] {
        sender.send(line.to_owned()).await?;
        assert_eq!(answers.next().await.transpose()?.as_deref(), Some(line));
    }
    sender.finish();
    assert_eq!(answers.next().await.transpose()?, None);
    assert_eq!(client.hold().await?.next().await.transpose()?, Some(1));
    client.noted("dropped".into()).await
}

async fn check_errors(client: &ShapesClient) -> Result<()> {
    let refused = client.refuse(5).await;
    assert!(
        matches!(refused, Err(Refusal::TooLittle { missing: 5 })),
        "{refused:?}"
    );

    let mut items = client.break_off(6).await?;
    assert_eq!(items.next().await.transpose()?, Some(1));
    let status = items.collect().await.expect_err("the stream fails");
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert_eq!(status.message(), "6 are missing");
    assert_eq!(
        status.metadata().get_bin("cause-bin"),
        Some(&vec![0, 255].into())
    );
    assert!(status.was_accepted());
    assert!(matches!(status.into(), Refusal::TooLittle { missing: 6 }));

    let seconds = client.remaining(&Context::background()).await?;
    assert!((1..=PATIENCE.as_secs()).contains(&seconds), "{seconds}");
    let hasty = client.with(CallOptions::new().deadline(Duration::from_millis(50)));
    let late = hasty.noted("never".into()).await;
    assert_eq!(late.map_err(|it| it.code()), Err(Code::DeadlineExceeded));
    Ok(())
}

const PATIENCE: Duration = Duration::from_secs(60);
