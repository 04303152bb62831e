//! A service that records the transport of each call, with methods of every kind, and functions that make numbered calls to it.

use std::{
    collections::HashMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use blixard_rpc::{
    Context, Dispatch, Peer, Result, Router, Status, Streaming, iroh_service, runner::Transport,
};
use futures_util::stream;
use tokio::sync::watch;

/// Records the number of each call.
#[iroh_service(package = "ledger.v1")]
pub trait Ledger {
    /// Returns the number.
    async fn put(&self, cx: &Context, id: u64) -> Result<u64>;
    /// Returns the number [`LENGTH`] times.
    async fn list(&self, cx: &Context, id: u64) -> Result<Streaming<u64>>;
    /// Receives the number several times, and returns the count.
    async fn gather(&self, cx: &Context, ids: Streaming<u64>) -> Result<u64>;
    /// Returns each received number.
    async fn chat(&self, cx: &Context, ids: Streaming<u64>) -> Result<Streaming<u64>>;
    /// Like `put`, but idempotent.
    #[rpc(idempotent)]
    async fn ask(&self, cx: &Context, id: u64) -> Result<u64>;
    /// Like `list`, but idempotent.
    #[rpc(idempotent)]
    async fn ask_list(&self, cx: &Context, id: u64) -> Result<Streaming<u64>>;
    /// Like `gather`, but idempotent.
    #[rpc(idempotent)]
    async fn ask_gather(&self, cx: &Context, ids: Streaming<u64>) -> Result<u64>;
    /// Like `chat`, but idempotent.
    #[rpc(idempotent)]
    async fn ask_chat(&self, cx: &Context, ids: Streaming<u64>) -> Result<Streaming<u64>>;
}

/// Number of messages in each stream.
pub const LENGTH: usize = 5;

/// Records the received calls.
#[derive(Debug, Default)]
pub struct Book {
    calls: Mutex<HashMap<u64, Vec<Transport>>>,
    /// Duration of a handler in milliseconds.
    pub pause_ms: AtomicU64,
    /// Whether handlers that start now never return.
    holds: AtomicBool,
    /// Number of handlers that never return.
    held: watch::Sender<usize>,
}

impl Book {
    /// Returns a router with the service.
    pub fn router(self: &std::sync::Arc<Self>) -> Router {
        Router::new().add(LedgerServer::from_arc(std::sync::Arc::clone(self)))
    }

    /// Returns the number of calls that arrived over this transport.
    pub fn over(&self, transport: Transport) -> usize {
        let calls = self.lock();
        let all = calls.values().flatten();
        all.filter(|over| **over == transport).count()
    }

    /// Returns the transport of each arrival of the call with this number.
    pub fn came(&self, id: u64) -> Vec<Transport> {
        self.lock().get(&id).cloned().unwrap_or_default()
    }

    /// Makes all new handlers wait forever. Returns when `calls` handlers are waiting.
    pub async fn hold(&self, calls: usize) {
        self.holds.store(true, Ordering::Relaxed);
        let mut held = self.held.subscribe();
        // The wait cannot fail, because `self` owns the sender.
        let _ = held.wait_for(|held| *held >= calls).await;
    }

    async fn note(&self, cx: &Context, id: u64) {
        let over = match cx.peer() {
            Peer::Key(_) => Transport::Iroh,
            _ => Transport::Grpc,
        };
        self.lock().entry(id).or_default().push(over);
        if self.holds.load(Ordering::Relaxed) {
            self.held.send_modify(|held| *held += 1);
            std::future::pending::<()>().await;
        }
        match self.pause_ms.load(Ordering::Relaxed) {
            0 => tokio::task::yield_now().await,
            pause => tokio::time::sleep(Duration::from_millis(pause)).await,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Vec<Transport>>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger for Book {
    async fn put(&self, cx: &Context, id: u64) -> Result<u64> {
        self.note(cx, id).await;
        Ok(id)
    }

    async fn list(&self, cx: &Context, id: u64) -> Result<Streaming<u64>> {
        self.note(cx, id).await;
        Ok(slowly(id))
    }

    async fn gather(&self, cx: &Context, mut ids: Streaming<u64>) -> Result<u64> {
        let mut count = 0;
        while let Some(id) = ids.next().await {
            let id = id?;
            if count == 0 {
                self.note(cx, id).await;
            }
            count += 1;
        }
        Ok(count)
    }

    async fn chat(&self, cx: &Context, mut ids: Streaming<u64>) -> Result<Streaming<u64>> {
        let first = ids
            .next()
            .await
            .unwrap_or_else(|| Err(Status::invalid_argument("no number")))?;
        self.note(cx, first).await;
        let rest = stream::unfold(ids, async |mut ids| Some((ids.next().await?, ids)));
        let all = futures_util::StreamExt::chain(stream::iter([Ok(first)]), rest);
        Ok(Streaming::new(all))
    }

    async fn ask(&self, cx: &Context, id: u64) -> Result<u64> {
        self.put(cx, id).await
    }

    async fn ask_list(&self, cx: &Context, id: u64) -> Result<Streaming<u64>> {
        self.list(cx, id).await
    }

    async fn ask_gather(&self, cx: &Context, ids: Streaming<u64>) -> Result<u64> {
        self.gather(cx, ids).await
    }

    async fn ask_chat(&self, cx: &Context, ids: Streaming<u64>) -> Result<Streaming<u64>> {
        self.chat(cx, ids).await
    }
}

/// Streams the number [`LENGTH`] times, and yields to other tasks before each message.
fn slowly(id: u64) -> Streaming<u64> {
    Streaming::new(stream::unfold(0, move |sent| async move {
        tokio::task::yield_now().await;
        (sent < LENGTH).then_some((Ok(id), sent + 1))
    }))
}

/// Makes the call with this number and checks the response. The number also determines the method.
///
/// # Errors
/// Returns the error of the call.
///
/// # Panics
/// Panics if the response is wrong.
pub async fn call<C: Dispatch + Clone>(client: &LedgerClient<C>, id: u64) -> Result<()> {
    let cx = Context::background();
    let answer = match id % 4 {
        0 => vec![client.put(&cx, id).await?],
        1 => client.list(&cx, id).await?.collect().await?,
        2 => {
            let count = client.gather(&cx, slowly(id)).await?;
            assert_eq!(count, LENGTH as u64, "call {id} lost messages");
            return Ok(());
        }
        _ => client.chat(&cx, slowly(id)).await?.collect().await?,
    };
    let expected = if id.is_multiple_of(4) { 1 } else { LENGTH };
    assert_eq!(answer, vec![id; expected], "call {id}");
    Ok(())
}

/// Makes the call with this number with the idempotent methods. Returns once the call is answered. The returned future reads and checks the
/// stream of responses.
///
/// # Errors
/// Returns the error of a call that was not answered.
///
/// # Panics
/// Panics if the response is wrong.
pub async fn ask<C: Dispatch + Clone>(
    client: &LedgerClient<C>,
    id: u64,
) -> Result<impl Future<Output = Result<()>> + use<C>> {
    let cx = Context::background();
    let mut stream = match id % 4 {
        0 => Streaming::from_iter([client.ask(&cx, id).await?]),
        1 => client.ask_list(&cx, id).await?,
        2 => {
            let count = client.ask_gather(&cx, slowly(id)).await?;
            assert_eq!(count, LENGTH as u64, "call {id} lost messages");
            Streaming::from_iter([id])
        }
        _ => client.ask_chat(&cx, slowly(id)).await?,
    };
    let expected = if id.is_multiple_of(2) { 1 } else { LENGTH };
    Ok(async move {
        let mut count = 0;
        while let Some(answer) = stream.next().await {
            assert_eq!(answer?, id);
            count += 1;
        }
        assert_eq!(count, expected, "call {id}");
        Ok(())
    })
}
