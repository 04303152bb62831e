//! Handlers of one connection that hold their threads, on both transports and in both directions.

use std::{
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    Result, Status, Streaming, connect, iroh_service, serve, transport::grpc::GrpcServer,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};

#[iroh_service]
trait Work {
    /// Holds its thread until this number of calls has begun.
    async fn meet(&self, count: usize, padding: Bytes) -> Result<()>;
    async fn meet_streaming(&self, mut counts: Streaming<u32>) -> Result<()> {
        counts.next().await;
        self.meet(3, Bytes::new()).await
    }
    async fn meet_after_waiting(&self, padding: Bytes) -> Result<()> {
        sleep(Duration::from_millis(5)).await;
        self.meet(2, padding).await
    }
    async fn meet_in_response(&self) -> Result<Streaming<u32>>;
    /// Returns items of these sizes, and is busy before the end of the stream.
    async fn meet_after_items(&self, sizes: Vec<usize>) -> Result<Streaming<Bytes>>;
    #[rpc(oneway)]
    async fn post(&self, number: usize);
    /// Returns at once, and leaves the work to a new task.
    async fn post_later(&self) -> Result<()>;
    async fn take(&self) -> Result<Vec<usize>>;
    #[rpc(inline)]
    async fn task(&self) -> Result<String> {
        Ok(tokio::task::id().to_string())
    }
}

#[derive(Clone, Default)]
struct Worker(Arc<Mutex<Vec<usize>>>, Arc<Condvar>);

impl Work for Worker {
    async fn meet(&self, count: usize, _: Bytes) -> Result<()> {
        self.post(count).await;
        let waited = self
            .1
            .wait_timeout_while(self.0.lock().unwrap(), Duration::from_secs(10), |it| {
                it.len() < count
            })
            .unwrap()
            .1;
        if waited.timed_out() {
            Err(Status::aborted("the other calls have not begun"))
        } else {
            Ok(())
        }
    }

    async fn post(&self, number: usize) {
        if number.is_multiple_of(50) {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.0.lock().unwrap().push(number);
        self.1.notify_all();
    }

    async fn meet_in_response(&self) -> Result<Streaming<u32>> {
        let worker = self.clone();
        let item = async move { worker.meet_after_waiting(Bytes::new()).await.map(|()| 1) };
        Ok(Streaming::new(stream::once(item)))
    }

    async fn meet_after_items(&self, sizes: Vec<usize>) -> Result<Streaming<Bytes>> {
        let worker = self.clone();
        let items = stream::iter(sizes).then(async |bytes| {
            sleep(Duration::from_millis(5)).await;
            Ok(vec![0; bytes].into())
        });
        let last = async move { worker.meet(2, Bytes::new()).await.map(|()| Bytes::new()) };
        Ok(Streaming::new(items.chain(stream::once(last))))
    }

    async fn post_later(&self) -> Result<()> {
        let worker = self.clone();
        tokio::spawn(async move { worker.post(1).await });
        Ok(())
    }

    async fn take(&self) -> Result<Vec<usize>> {
        Ok(std::mem::take(&mut self.0.lock().unwrap()))
    }
}

/// Returns clients over iroh, from a hub to its agent, and over gRPC.
async fn clients() -> ([WorkClient; 3], impl Sized) {
    let service = WorkServer::from_arc(Arc::<Worker>::default());
    let server = serve(service.clone())
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let iroh = connect(server.ticket()).offer(service).await.unwrap();
    WorkClient::new(iroh.clone()).take().await.unwrap();
    let reverse = server.peers().channel(server.peers().sessions()[0].peer());
    (
        [
            iroh,
            reverse,
            connect(server.grpc_url().unwrap()).await.unwrap(),
        ]
        .map(WorkClient::new),
        server,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_busy_handler_delays_no_other_call() {
    let (clients, _server) = clients().await;
    for (client, route) in clients.iter().zip(["iroh", "reverse", "gRPC"]) {
        for bytes in [Some(0), Some(300_000), Some(1 << 20), None] {
            for pause in [0, 30] {
                let busy = async {
                    match bytes {
                        Some(bytes) => client.meet(3, vec![0; bytes].into()).await,
                        None => {
                            client
                                .meet_streaming(Streaming::new(stream::once(async {
                                    sleep(Duration::from_millis(10)).await;
                                    Ok(1)
                                })))
                                .await
                        }
                    }
                };
                let quick = async {
                    sleep(Duration::from_millis(pause)).await;
                    client.meet(2, Bytes::new()).await?;
                    client.meet(0, Bytes::new()).await
                };
                tokio::try_join!(busy, quick).unwrap_or_else(|error| {
                    panic!("{route}, {bytes:?} bytes, pause {pause}: {error}")
                });
                assert_eq!(client.take().await.unwrap().len(), 3);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_becomes_busy_after_a_wait_stops_no_timer_and_no_call() {
    let (clients, _server) = clients().await;
    for (client, route) in clients.iter().zip(["iroh", "reverse", "gRPC"]) {
        for bytes in [Some(0), Some(300_000), None].repeat(3) {
            let busy = async {
                match bytes {
                    Some(bytes) => client.meet_after_waiting(vec![0; bytes].into()).await,
                    None => client
                        .meet_in_response()
                        .await?
                        .next()
                        .await
                        .unwrap()
                        .map(drop),
                }
            };
            let quick = async {
                sleep(Duration::from_millis(100)).await;
                client.meet(0, Bytes::new()).await
            };
            tokio::try_join!(busy, quick)
                .unwrap_or_else(|error| panic!("{route}, {bytes:?} bytes: {error}"));
            assert_eq!(client.take().await.unwrap().len(), 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_response_stream_delays_no_other_call() {
    let (clients, _server) = clients().await;
    for (client, route) in clients.iter().zip(["iroh", "reverse", "gRPC"]) {
        for sizes in [&[][..], &[10], &[10_000], &[40_000], &[40_000; 2]].repeat(2) {
            let busy = async {
                let items = client.meet_after_items(sizes.to_vec()).await?;
                items.try_collect::<Vec<_>>().await
            };
            let quick = async {
                sleep(Duration::from_millis(100)).await;
                client.meet(0, Bytes::new()).await
            };
            tokio::try_join!(busy, quick)
                .unwrap_or_else(|error| panic!("{route}, after {sizes:?}: {error}"));
            assert_eq!(client.take().await.unwrap().len(), 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_handler_over_http1_stops_no_timer_and_no_call() {
    const REQUEST: &[u8] =
        b"POST /Work/MeetAfterWaiting HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
        content-type: application/proto\r\ncontent-length: 0\r\n\r\n";
    let server = serve(WorkServer::new(Worker::default()))
        .without_iroh()
        .grpc_with("127.0.0.1:0", |it| GrpcServer::new(it).connect_protocol())
        .spawn()
        .await
        .unwrap();
    let client = WorkClient::new(connect(server.grpc_url().unwrap()).await.unwrap());
    for _ in 0..5 {
        let address = server.grpc_addr().unwrap();
        let mut socket = TcpStream::connect(address).await.unwrap();
        socket.write_all(REQUEST).await.unwrap();
        sleep(Duration::from_millis(100)).await;
        client.meet(0, Bytes::new()).await.unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(client.take().await.unwrap().len(), 2);
    }
}

/// Makes calls in one batch, with the busy ones at each position. These end only after all quick calls were answered.
async fn one_free_worker_answers_the_rest_of_a_batch(busy_calls: usize) {
    const CALLS: usize = 24;
    let (clients, _server) = clients().await;
    for (client, route) in clients.iter().zip(["iroh", "reverse", "gRPC"]) {
        for first_busy in 0..CALLS {
            let unanswered = &AtomicUsize::new(CALLS - busy_calls);
            let call = async |index: usize| {
                if (index + CALLS - first_busy) % CALLS < busy_calls {
                    return client.meet(CALLS + 1, Bytes::new()).await;
                }
                client.meet(1, Bytes::new()).await?;
                if unanswered.fetch_sub(1, Relaxed) == 1 {
                    client.meet(1, Bytes::new()).await?;
                }
                Ok(())
            };
            try_join_all((0..CALLS).map(call))
                .await
                .unwrap_or_else(|error| panic!("{route}, busy from {first_busy}: {error}"));
            assert_eq!(client.take().await.unwrap().len(), CALLS + 1);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_does_not_wait_for_its_busy_call() {
    one_free_worker_answers_the_rest_of_a_batch(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_batch_does_not_wait_for_seven_busy_calls_on_eight_workers() {
    one_free_worker_answers_the_rest_of_a_batch(7).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_task_of_a_handler_does_not_wait_for_the_next_handler() {
    let (clients, _server) = clients().await;
    for client in &clients {
        for _ in 0..50 {
            tokio::try_join!(biased; client.post_later(), client.post_later(), client.meet(3, Bytes::new())).unwrap();
            assert_eq!(client.take().await.unwrap().len(), 3);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn small_oneway_calls_on_iroh_begin_before_later_calls() {
    let (clients, _server) = clients().await;
    for client in &clients[..2] {
        client.take().await.unwrap();
        for number in 0..=500 {
            client.post(number).await;
        }
        assert_eq!(soon(client.take()).await.unwrap(), Vec::from_iter(0..=500));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn inline_calls_share_the_task_of_their_lane() {
    let (clients, _server) = clients().await;
    for client in &clients[..2] {
        assert_eq!(client.task().await.unwrap(), client.task().await.unwrap());
    }
}
