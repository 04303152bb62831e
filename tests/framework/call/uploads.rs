//! Uploads that continue after outages.

use std::{
    cell::Cell,
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_harness::{
    net::when_free,
    process::{alone, resident_bytes},
};
use blixard_rpc::{
    Code, Result, Status, Streaming, iroh_service, serve,
    testing::{Simulation, simulate},
};
use bytes::Bytes;
use futures_util::StreamExt as _;
use tokio::{sync::watch, time::sleep};

#[iroh_service]
trait Store {
    async fn stored(&self) -> Result<u64>;
    async fn put(&self, from: u64, parts: Streaming<Bytes>) -> Result<u64>;
}

/// Checks each byte against a pattern, and keeps only their number.
struct Checker {
    pattern: Bytes,
    stored: watch::Sender<u64>,
}

impl Checker {
    fn new(period: usize) -> Arc<Self> {
        let mut once = vec![0; period];
        blake3::Hasher::new().finalize_xof().fill(&mut once);
        Arc::new(Self {
            pattern: once.repeat(2).into(),
            stored: watch::Sender::new(0),
        })
    }

    fn at(&self, position: u64, bytes: usize) -> Bytes {
        let start = position as usize % (self.pattern.len() / 2);
        self.pattern.slice(start..start + bytes)
    }

    async fn upload(
        self: &Arc<Self>,
        store: &StoreClient,
        parts: u64,
        part_bytes: usize,
    ) -> Result<u64> {
        let source = || {
            let this = Arc::clone(self);
            let parts = (0..parts).map(move |index| this.at(index * part_bytes as u64, part_bytes));
            ready(Ok(Streaming::from_iter(parts)))
        };
        Streaming::upload(
            source,
            || store.stored(),
            |from, parts| store.put(from, parts),
        )
        .await
    }

    /// Loses the end of the last part, as a crash in the middle of a write does.
    fn lose(&self, bytes: u64) {
        self.stored
            .send_modify(|stored| *stored = stored.saturating_sub(bytes));
    }
}

impl Store for Checker {
    async fn stored(&self) -> Result<u64> {
        Ok(*self.stored.borrow())
    }

    async fn put(&self, mut from: u64, mut parts: Streaming<Bytes>) -> Result<u64> {
        while let Some(part) = parts.next().await.transpose()? {
            assert!(from <= *self.stored.borrow(), "a gap before {from}");
            assert!(part == self.at(from, part.len()), "other bytes at {from}");
            from += part.len() as u64;
            self.stored
                .send_modify(|stored| *stored = from.max(*stored));
        }
        Ok(from)
    }
}

#[test]
fn a_gibibyte_survives_ten_restarts_in_constant_memory() {
    if !alone() {
        return;
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let checker = Checker::new(1_000_003);
        let start = |address: String| {
            serve(StoreServer::new(Arc::clone(&checker)))
                .grpc(address)
                .grace(Duration::ZERO)
                .spawn()
        };
        let mut server = start("127.0.0.1:0".into()).await.unwrap();
        let address = server.grpc_addr().unwrap();
        let store = StoreClient::connect(server.grpc_url().unwrap())
            .await
            .unwrap();
        let (before, mut stored) = (resident_bytes(), checker.stored.subscribe());
        let restarts = async {
            for cut in 1..=10 {
                stored
                    .wait_for(|stored| *stored > cut * (80 << 20))
                    .await
                    .unwrap();
                server.shutdown().await;
                assert!(
                    *stored.borrow() < 1 << 30,
                    "the restart {cut} has cut nothing"
                );
                assert!(resident_bytes() <= before.map(|before| before + (100 << 20)));
                checker.lose(1000);
                server = when_free(|| async { start(address.to_string()).await.ok() }).await;
            }
        };
        let (sent, ()) = tokio::join!(checker.upload(&store, 4096, 256 << 10), restarts);
        assert_eq!(
            (sent.unwrap(), *checker.stored.borrow()),
            (1 << 30, 1 << 30)
        );
    });
}

#[test]
fn crashes_and_partitions_neither_lose_nor_double_a_byte() {
    async fn test(sim: Simulation) -> Result<()> {
        let (hub, user, checker) = (sim.host("hub"), sim.host("user"), Checker::new(10_007));
        let start = || {
            hub.run(
                serve(StoreServer::new(Arc::clone(&checker)))
                    .key(hub.key())
                    .spawn(),
            )
        };
        let (ticket, source) = (start().await?.ticket(), Arc::clone(&checker));
        sim.throttle(&user, &hub, 100_000);
        let upload = user.spawn(async move {
            let store = StoreClient::connect(ticket).lazy().await?;
            source.upload(&store, 200, 5000).await
        });
        for _ in 0..5 {
            sleep(Duration::from_millis(sim.random(0..2000))).await;
            if sim.random(0..2) == 0 {
                hub.crash();
                start().await?;
            } else {
                sim.partition(&user, &hub);
                sleep(Duration::from_secs(sim.random(0..120))).await;
                sim.heal();
                sim.throttle(&user, &hub, 100_000);
            }
        }
        assert_eq!(
            (upload.await.unwrap()?, *checker.stored.borrow()),
            (1_000_000, 1_000_000)
        );
        Ok(())
    }
    (0..20).for_each(|seed| simulate(seed, test));
}

/// Uploads each version of a source in turn. Each attempt but the last fails after reading `read` items, and the server keeps `kept` in all.
async fn upload(versions: &[&[u8]], cuts: &[(usize, usize)]) -> Result<Vec<u8>> {
    let (attempts, mut cuts, server) = (Cell::new(0), cuts.iter(), &Mutex::new(Vec::new()));
    let source = || {
        ready(Ok(Streaming::from_iter(
            versions[attempts.get() - 1].to_vec(),
        )))
    };
    let stored = || {
        attempts.update(|it| it + 1);
        ready(Ok(server.lock().unwrap().len() as u64))
    };
    let send = |from, items: Streaming<u8>| {
        let cut = cuts.next().copied();
        async move {
            assert_eq!(from, server.lock().unwrap().len() as u64);
            let items = Streaming::new(items.take(cut.map_or(usize::MAX, |it| it.0)));
            let items = items.collect().await?;
            let mut server = server.lock().unwrap();
            server.extend(items);
            let Some((_, kept)) = cut else {
                return Ok(server.clone());
            };
            server.resize(kept, 0);
            Err(Status::unavailable("cut"))
        }
    };
    Streaming::upload(source, stored, send).await
}

#[tokio::test(start_paused = true)]
async fn items_continue_at_the_position_of_the_server() {
    let cuts = [(4, 2), (1, 0), (0, 0), (9, 6)];
    assert_eq!(
        upload(&[&b"abcdef"[..]; 5], &cuts).await.unwrap(),
        b"abcdef"
    );
}

#[tokio::test(start_paused = true)]
async fn a_source_that_has_changed_is_an_error() {
    let same = &b"abcdef"[..];
    for (versions, cuts) in [
        (&[same, b"Xbcdef"][..], &[(4, 2)][..]),
        (&[same, b"abcXef"], &[(4, 2)]),
        (&[same, b"abc"], &[(4, 2)]),
        (&[same, b"a"], &[(4, 2)]),
        (&[same, b"abcdefg"], &[(9, 6)]),
        // The second attempt ends before it could notice the change.
        (&[same, b"abXdef", same], &[(5, 2), (1, 3)]),
        // The server has more than was sent.
        (&[same, same], &[(2, 3)]),
    ] {
        let status = upload(versions, cuts).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{versions:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn bytes_may_come_in_other_parts_each_time() {
    let (text, server) = (Vec::from_iter(0..100), &Mutex::new(Vec::new()));
    let mut sizes = [7, 30, 1, 100, 3].into_iter();
    let source = || {
        let parts = text.chunks(sizes.next().unwrap()).map(<[u8]>::to_vec);
        ready(Ok(Streaming::from_iter(Vec::from_iter(parts))))
    };
    let stored = || ready(Ok(server.lock().unwrap().len() as u64));
    let mut kept = [10, 45, 46].into_iter();
    let send = |_, parts: Streaming<Vec<u8>>| {
        let kept = kept.next();
        async move {
            let parts = Streaming::new(parts.take(2)).collect().await?;
            let mut server = server.lock().unwrap();
            server.extend(parts.concat());
            server.truncate(kept.unwrap_or(usize::MAX));
            kept.map_or(Ok(()), |_| Err(Status::unavailable("cut")))
        }
    };
    Streaming::upload(source, stored, send).await.unwrap();
    assert_eq!(*server.lock().unwrap(), text);
}

#[tokio::test]
async fn a_change_during_an_attempt_without_a_cut_is_an_error() {
    let mut versions = [b"old, new", b"new, new"].into_iter();
    let source = || ready(Ok(Streaming::from_iter(*versions.next().unwrap())));
    let result = Streaming::upload(source, || ready(Ok(0)), |_, items| items.collect()).await;
    assert_eq!(result.unwrap_err().code(), Code::FailedPrecondition);
}
