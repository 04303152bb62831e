//! Servers that send a wrong `blixard-carried-by`: a call is sent at most twice, runs at most once, and reports its
//! result correctly. When the servers stop sending wrong values, calls succeed.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicUsize, Ordering},
};

use blixard_harness::{
    ledger::{self, Book, Ledger, LedgerClient},
    net::soon,
};
use blixard_rpc::{
    Code, Context, Dispatch, Memory, Metadata, Result, Router, Status, Terminal,
    call::{Request, Response},
    codec::Codec,
    runner::{Carry, DualChannel, DualConfig, Migration, MigrationStrategy, Prefer, Transport},
    schema::ServiceDescriptor,
};
use futures_util::future::join_all;

/// The reply of a side to a call.
#[derive(Clone, Copy, Debug)]
enum Reply {
    /// The real answer.
    Truth,
    /// A refusal that names this transport.
    CarriedBy(&'static str),
    /// A random choice: the real answer, or a refusal that names iroh, gRPC or an unknown transport.
    Anything,
}

#[derive(Clone)]
struct Side {
    server: Memory<Router>,
    reply: Arc<std::sync::Mutex<Reply>>,
    dice: Arc<AtomicU32>,
    /// Number of calls that reached this side, without health checks.
    calls: Arc<AtomicUsize>,
}

impl Dispatch for Side {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        if request.method.path().contains("Health") {
            return self.server.dispatch(request).await;
        }
        self.calls.fetch_add(1, Ordering::Relaxed);
        let reply = *self.reply.lock().unwrap();
        let name = match reply {
            Reply::Truth => return self.server.dispatch(request).await,
            Reply::CarriedBy(name) => name,
            Reply::Anything => match self.roll() % 4 {
                0 => "iroh",
                1 => "grpc",
                2 => "carrier pigeon",
                _ => return self.server.dispatch(request).await,
            },
        };
        // Lets other calls run in between.
        tokio::task::yield_now().await;
        let mut metadata = Metadata::new();
        metadata.append("blixard-carried-by", name).unwrap();
        Err(Status::unavailable("not here")
            .with_metadata(metadata)
            .with_not_accepted())
    }

    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Side {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.server.codec(service)
    }
}

impl Side {
    fn new(book: &Arc<Book>, seed: u32) -> Self {
        Self {
            server: Memory::new(book.router()),
            reply: Arc::new(Reply::Truth.into()),
            dice: Arc::new(AtomicU32::new(seed)),
            calls: Arc::default(),
        }
    }

    fn set_reply(&self, reply: Reply) {
        *self.reply.lock().unwrap() = reply;
    }

    fn roll(&self) -> u32 {
        let next = |state: u32| {
            let state = state ^ (state << 13);
            let state = state ^ (state >> 17);
            Some(state ^ (state << 5))
        };
        let before = self
            .dice
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        before.unwrap_or_else(|state| state) >> 8
    }
}

struct Bed {
    book: Arc<Book>,
    iroh: Side,
    grpc: Side,
    channel: DualChannel<Side, Side>,
}

impl Bed {
    fn new(prefer: Prefer) -> Self {
        let book = Arc::new(Book::default());
        let (iroh, grpc) = (Side::new(&book, 0x9e37_79b9), Side::new(&book, 0x85eb_ca6b));
        let migration = Migration::new(MigrationStrategy::new(Carry::Both(prefer)));
        let channel =
            DualChannel::with_config(iroh.clone(), grpc.clone(), DualConfig::default(), migration);
        Self {
            book,
            iroh,
            grpc,
            channel,
        }
    }

    fn side(&self, side: Transport) -> &Side {
        match side {
            Transport::Iroh => &self.iroh,
            Transport::Grpc => &self.grpc,
        }
    }

    /// Makes concurrent calls of every shape, and returns the result of each.
    async fn call(&self, ids: std::ops::Range<u64>) -> Vec<(u64, Result<()>)> {
        let calls = ids.map(async |id| {
            let client = LedgerClient::new(self.channel.clone());
            let answer = if id % 5 == 4 {
                let asked = client.ask(&Context::background(), id).await;
                asked.map(|answer| assert_eq!(answer, id))
            } else {
                ledger::call(&client, id).await
            };
            (id, answer)
        });
        soon(join_all(calls)).await
    }

    fn attempts(&self) -> usize {
        let calls = |side: &Side| side.calls.load(Ordering::Relaxed);
        calls(&self.iroh) + calls(&self.grpc)
    }

    /// Checks that each call was sent at most twice, ran at most once, and did not run if it failed.
    fn check(&self, outcomes: &[(u64, Result<()>)], attempts_before: usize) {
        let attempts = self.attempts() - attempts_before;
        assert!(
            attempts <= 2 * outcomes.len(),
            "{attempts} attempts for {} calls",
            outcomes.len()
        );
        for (id, outcome) in outcomes {
            let came = self.book.came(*id).len();
            match outcome {
                Ok(()) => assert_eq!(came, 1, "{id}"),
                Err(status) => {
                    assert_eq!(status.code(), Code::Unavailable, "{id}: {status:?}");
                    assert!(!status.was_accepted(), "{id}: {status:?}");
                    assert_eq!(came, 0, "{id}");
                }
            }
        }
    }
}

const CALLS: u64 = 500;

#[tokio::test]
async fn each_side_refers_to_the_other() {
    for prefer in [Prefer::Iroh, Prefer::Grpc, Prefer::Adaptive] {
        let bed = Bed::new(prefer);
        bed.iroh.set_reply(Reply::CarriedBy("grpc"));
        bed.grpc.set_reply(Reply::CarriedBy("iroh"));
        let outcomes = bed.call(0..CALLS).await;
        bed.check(&outcomes, 0);
        assert!(outcomes.iter().all(|(_, outcome)| outcome.is_err()));
        assert!(bed.attempts() >= CALLS as usize);
        // The first call after a side becomes truthful succeeds, on either side.
        for truthful in Transport::ALL {
            bed.side(truthful).set_reply(Reply::Truth);
            let next = CALLS * (1 + truthful as u64);
            for (id, outcome) in bed.call(next..next + 5).await {
                outcome.unwrap_or_else(|status| panic!("{id} over {truthful}: {status:?}"));
            }
            let lie = truthful.other().name();
            bed.side(truthful).set_reply(Reply::CarriedBy(lie));
        }
    }
}

#[tokio::test]
async fn a_side_refers_to_itself_or_to_an_unknown_transport() {
    for lie in ["iroh", "grpc", "carrier pigeon", ""] {
        let bed = Bed::new(Prefer::Iroh);
        bed.iroh.set_reply(Reply::CarriedBy(lie));
        bed.grpc.set_reply(Reply::CarriedBy(lie));
        let outcomes = bed.call(0..CALLS).await;
        bed.check(&outcomes, 0);
        assert!(outcomes.iter().all(|(_, outcome)| outcome.is_err()));
    }
}

#[tokio::test]
async fn random_replies_run_no_call_twice() {
    for prefer in [Prefer::Iroh, Prefer::Grpc, Prefer::Adaptive] {
        let bed = Bed::new(prefer);
        bed.iroh.set_reply(Reply::Anything);
        bed.grpc.set_reply(Reply::Anything);
        let (mut succeeded, mut failed) = (0, 0);
        for round in 0..20 {
            let before = bed.attempts();
            let outcomes = bed.call(round * CALLS..(round + 1) * CALLS).await;
            bed.check(&outcomes, before);
            let good = outcomes
                .iter()
                .filter(|(_, outcome)| outcome.is_ok())
                .count();
            succeeded += good;
            failed += outcomes.len() - good;
        }
        assert!(
            succeeded > 0 && failed > 0,
            "{succeeded} calls succeeded, {failed} failed"
        );
        bed.iroh.set_reply(Reply::Truth);
        bed.grpc.set_reply(Reply::Truth);
        for (id, outcome) in bed.call(20 * CALLS..21 * CALLS).await {
            outcome.unwrap_or_else(|status| panic!("{id}: {status:?}"));
        }
    }
}
