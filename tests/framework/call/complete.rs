//! A stream that ends normally is complete.

use std::future::pending;

use blixard_harness::net::soon;
use blixard_rpc::{Code, Relay, Result, Router, Status, Streaming, call::Sender, iroh_service};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;

use super::work::{Way, start};

/// An error type other than `Status`.
#[derive(Debug)]
struct Own(Status);

impl From<Status> for Own {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl From<Own> for Status {
    fn from(own: Own) -> Self {
        own.0
    }
}

#[iroh_service]
trait Rows {
    async fn export(&self, producer: String) -> Result<Streaming<u32>>;
    async fn export_own(&self, producer: String) -> Result<Streaming<u32, Own>>;
    async fn import(&self, rows: Streaming<u32>) -> Result<()>;
    async fn echo(&self, rows: Streaming<u32, Own>) -> Result<Streaming<u32, Own>>;
}

/// Reports the imports that were complete.
struct Table(mpsc::UnboundedSender<Vec<u32>>);

impl Rows for Table {
    async fn export(&self, producer: String) -> Result<Streaming<u32>> {
        Ok(rows(&producer))
    }

    async fn export_own(&self, producer: String) -> Result<Streaming<u32, Own>> {
        Ok(Streaming::new(rows(&producer).fuse()))
    }

    async fn import(&self, rows: Streaming<u32>) -> Result<()> {
        self.0.send(rows.collect().await?).unwrap();
        Ok(())
    }

    async fn echo(&self, rows: Streaming<u32, Own>) -> Result<Streaming<u32, Own>> {
        Ok(rows)
    }
}

const PRODUCERS: [(&str, Code); 11] = [
    ("strict: panic", Code::Unknown),
    ("strict: cancel fail", Code::Unknown),
    ("strict: finish", Code::Ok),
    ("strict: drop", Code::Unknown),
    ("strict: error", Code::Unknown),
    ("strict: abort", Code::Unknown),
    ("strict: fail", Code::DataLoss),
    ("spawn: drop", Code::Ok),
    ("spawn: error", Code::DataLoss),
    ("spawn: panic", Code::Unknown),
    ("iterator: panic", Code::Unknown),
];

/// Returns three rows, which fill the buffer, from a producer that then ends as its name says.
fn rows<E: From<Status> + Send + 'static>(producer: &str) -> Streaming<u32, E> {
    let (form, end) = producer.split_once(": ").unwrap();
    let produce = |sender: Sender<u32, E>| {
        for row in 0..3 {
            tokio::task::unconstrained(sender.send(row))
                .now_or_never()
                .unwrap()
                .unwrap();
        }
        let (end, error) = (
            end.to_owned(),
            E::from(Status::data_loss("a row is damaged")),
        );
        async move {
            match end.as_str() {
                "finish" => sender.finish(),
                "panic" => panic!("a bug in the producer"),
                "error" => return Err(error),
                "abort" => pending().await,
                "fail" => sender.fail(error).await?,
                "cancel fail" => drop(sender.fail(error)),
                _ => {}
            }
            Ok(())
        }
    };
    let (sender, stream) = match form {
        "strict" => Streaming::strict_channel(3),
        "spawn" => return Streaming::spawn(3, produce),
        _ => return Streaming::from_iter((0..).inspect(|row| assert!(*row < 3))),
    };
    let task = tokio::spawn(produce(sender));
    if end == "abort" {
        task.abort();
    }
    stream
}

/// Returns the number of rows, and the code with which the stream has ended.
async fn read<E: Into<Status>>(stream: Result<Streaming<u32, E>>) -> (usize, Code) {
    let mut count = 0;
    let end = async {
        let mut stream = stream?;
        while let Some(row) = stream.next().await {
            row.map_err(Into::into)?;
            count += 1;
        }
        Ok(())
    };
    let end = code(soon(end).await);
    (count, end)
}

fn code(result: Result<()>) -> Code {
    result.err().map_or(Code::Ok, |status| status.code())
}

#[tokio::test]
async fn only_a_completed_stream_ends_without_an_error() {
    let (imports, mut imported) = mpsc::unbounded_channel();
    let direct = start(RowsServer::new(Table(imports))).await;
    let relay = start(Router::new().fallback(Relay::new(Way::Grpc.to(&direct).await))).await;
    for (name, server) in [("direct", &direct), ("relayed", &relay)] {
        for way in Way::ALL {
            let client = RowsClient::new(way.to(server).await);
            for (producer, end) in PRODUCERS {
                println!("{name}, {way:?}, {producer}");
                assert_eq!(read(client.export(producer.into()).await).await, (3, end));
                assert_eq!(
                    read(client.export_own(producer.into()).await).await,
                    (3, end)
                );
                assert_eq!(code(soon(client.import(rows(producer))).await), end);
                assert_eq!(read(client.echo(rows(producer)).await).await.1, end);
                assert_eq!(
                    imported.try_recv().ok(),
                    (end == Code::Ok).then(|| vec![0, 1, 2])
                );
            }
        }
    }
}

#[tokio::test]
async fn dropping_a_stream_cancels_its_producer() {
    let (alive, ended) = tokio::sync::oneshot::channel::<()>();
    drop(Streaming::<u32>::spawn(1, |_| async move {
        let _alive = alive;
        pending().await
    }));
    soon(ended).await.unwrap_err();
}

#[tokio::test]
async fn metadata_that_is_set_too_late_is_an_error() {
    use blixard_rpc::{Context, Memory, iroh_service};

    #[iroh_service]
    trait Late {
        async fn run(&self, cx: &Context) -> Result<Streaming<bool>>;
    }
    impl Late for mpsc::UnboundedSender<Context> {
        async fn run(&self, cx: &Context) -> Result<Streaming<bool>> {
            cx.set_header("early", "1")?;
            self.send(cx.clone()).unwrap();
            let cx = cx.clone();
            let sets = [Context::set_header, Context::set_trailer].into_iter();
            Ok(Streaming::from_iter(
                sets.map(move |set| set(&cx, "late", "1").is_ok()),
            ))
        }
    }

    let (contexts, mut kept) = mpsc::unbounded_channel();
    let client = LateClient::new(Memory::new(LateServer::new(contexts)));
    let results = client.run(&Context::background()).await.unwrap();
    assert_eq!(results.collect().await.unwrap(), [false, true]);
    let error = kept
        .recv()
        .await
        .unwrap()
        .set_trailer("after", "1")
        .unwrap_err();
    assert!(error.to_string().contains("sent already"), "{error}");
}
