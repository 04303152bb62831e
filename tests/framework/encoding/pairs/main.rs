//! Sends random values in both directions between generated pairs of services, which differ by one to three edits.
//!
//! Each value arrives with its meaning or fails its call, and compatible edits are never refused.
//! `just check long-pairs` runs 3,000 pairs. The source of a pair is in the file that a failure names.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod decoded;
mod forms;
mod meaning;
mod protobuf;
mod sample;

#[allow(unused, clippy::all, clippy::use_self, reason = "it is generated")]
mod generated {
    use std::{
        borrow::Cow,
        collections::BTreeMap,
        net::IpAddr,
        num::NonZero,
        ops::{Bound, Range, RangeFrom, RangeInclusive},
        path::PathBuf,
        sync::Arc,
        time::{Duration, SystemTime},
    };

    use blixard_rpc::{Json, Result, RpcError, Status, Streaming, iroh_service, message};
    use uuid::Uuid;

    use crate::{
        Expected, Log, Pair, Side,
        forms::{
            ARGUMENTS, ITEM, NextNote, NextStock, Note, Page, REMARK, RenamedNote, SHELF,
            SignedStock, Stock, WideStock, ordered,
        },
        meaning::Meaning,
        only, received,
        sample::{Random, Sample},
        stream,
    };

    include!(concat!(env!("OUT_DIR"), "/pairs.rs"));
}

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use blixard_harness::seed::Seed;
use blixard_rpc::{
    BoxFuture, Channel, Code, Memory, Router, Status, Streaming, call::CallError, connect,
    schema::ServiceDescriptor, serve,
};
use generated::PAIRS;
use meaning::{Meaning, Terms};
use sample::{Random, Sample};

#[tokio::test]
async fn values_arrive_or_are_refused_in_memory() {
    check(async |router| (Channel::new(Memory::new(router)), ())).await;
}

#[tokio::test]
async fn values_arrive_or_are_refused_over_iroh() {
    check(async |router| {
        let server = serve(router)
            .without_reflection()
            .bind("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        (connect(server.ticket()).await.unwrap(), server)
    })
    .await;
}

#[tokio::test]
async fn values_arrive_or_are_refused_over_grpc() {
    check(async |router| {
        let server = serve(router)
            .without_reflection()
            .without_iroh()
            .grpc("127.0.0.1:0");
        let server = server.spawn().await.unwrap();
        (
            connect(format!("http://{}", server.grpc_addr().unwrap()))
                .await
                .unwrap(),
            server,
        )
    })
    .await;
}

#[tokio::test]
async fn without_the_comparison_values_are_misread() {
    let tolerant = async |router: Router| {
        (
            Channel::new(Memory::new(router.tolerate_schema_conflicts())),
            (),
        )
    };
    let outcomes = run(tolerant).await;
    let misread = PAIRS
        .iter()
        .zip(outcomes)
        .filter(|(_, it)| it.wrong.is_some());
    let edits = Vec::from_iter(misread.map(|(pair, _)| pair.edits));
    println!("misread: {} of {} pairs", edits.len(), PAIRS.len());
    assert!(!edits.is_empty());
    // The first seeds have a single edit each, among them the usual causes of wrong values.
    if PAIRS[0].seed == 0 {
        for edit in [
            "GateAlike",
            "Alternative",
            "GainData",
            "PointResult",
            "SwapAlike",
            "Replace",
        ] {
            assert!(
                edits.contains(&&*format!("[{edit}]")),
                "{edit} is not in {edits:?}"
            );
        }
    }
}

/// Two versions of a service.
struct Pair {
    seed: u64,
    edits: &'static str,
    expected: Expected,
    /// Identities of the variants that one version sends and the other cannot represent.
    fatal_variants: &'static [usize],
    /// Identities of the fields that fail a request in which they are set, because the other version lacks them.
    surplus_fields: &'static [usize],
    sides: [Side; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Expected {
    /// The edits are compatible.
    Values,
    ValuesOrRefusal,
    /// Compatible edits could have led to the same source, so no comparison can know the edits.
    #[allow(dead_code, reason = "a short range of seeds may have no such pair")]
    Anything,
}

struct Side {
    /// Identities of the variants that this version knows.
    variants: &'static [usize],
    /// Identities of the fields that declare a default.
    defaulted: &'static [usize],
    /// Identities of the fields that a server may ignore.
    ignorable: &'static [usize],
    /// Whether a type of prost keeps the service from having a `.proto` file.
    has_prost: bool,
    /// Identities of the members, with their names in the `.proto` file.
    names: &'static [(usize, &'static str)],
    /// Whether the `.proto` file contains the error enum.
    describes_error: bool,
    descriptor: fn() -> &'static ServiceDescriptor,
    serve: fn(Router, Log) -> Router,
    /// Calls with random arguments, and returns their meaning and the outcome.
    call: fn(Channel, Random) -> BoxFuture<'static, Handled>,
}

impl Side {
    /// Returns the terms on which this version receives a request of `client`, or a response.
    fn terms(&self, client: Option<&Self>) -> Terms {
        Terms {
            variants: self.variants,
            defaulted: self.defaulted,
            ignorable: client.map(|it| it.ignorable),
        }
    }
}

/// The random numbers of the next handler, and what the last handler has received and returned.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<(Option<Random>, Option<Handled>)>>);

/// The meaning of a request, and that of its answer.
type Handled = (Meaning, Result<Meaning, Meaning>);

impl Log {
    fn answer<T: Sample>(&self, got: Meaning) -> Result<T, Status> {
        self.record(got, |random| Ok(T::draw(random)))
    }

    fn answer_or_fail<T: Sample, E: Sample>(&self, got: Meaning) -> Result<T, E> {
        self.record(got, |random| match random.below(2) {
            0 => Ok(T::draw(random)),
            _ => Err(E::draw(random)),
        })
    }

    fn record<T: Sample, E: Sample>(
        &self,
        got: Meaning,
        draw: impl FnOnce(&mut Random) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut log = self.0.lock().unwrap();
        let answer = draw(&mut log.0.take().expect("a handler runs once for each call"));
        log.1 = Some((got, answer.as_ref().map(T::meaning).map_err(E::meaning)));
        answer
    }
}

fn received<T: Sample, E: Sample>(answer: Result<T, E>) -> Result<Meaning, Meaning> {
    answer.as_ref().map(T::meaning).map_err(E::meaning)
}

fn stream<T: Send + 'static, E: CallError>(item: Result<T, E>) -> Streaming<T, E> {
    Streaming::new(futures_util::stream::iter([item]))
}

async fn only<T: Send + 'static, E: CallError>(
    items: Result<Streaming<T, E>, Status>,
) -> Result<T, E> {
    let mut items = items?.collect().await?;
    let only = items.pop().filter(|_| items.is_empty());
    Ok(only.ok_or_else(|| Status::data_loss("the stream was sent with one item"))?)
}

/// The result of the calls of a pair, in both directions.
#[derive(Default)]
struct Outcome {
    /// A value that has arrived with another meaning.
    wrong: Option<String>,
    refusal: Option<String>,
    /// Whether a request has failed that has set a field of only one version.
    has_refused_value: bool,
    /// Another failure of a call whose values both versions can represent.
    failure: Option<String>,
}

async fn check<K>(connect: impl AsyncFn(Router) -> (Channel, K)) {
    let (mut counts, mut faults) = (BTreeMap::<_, usize>::new(), Vec::new());
    for (pair, outcome) in PAIRS.iter().zip(run(connect).await) {
        let verdict = match outcome {
            Outcome { wrong: Some(_), .. } => "misread",
            Outcome {
                refusal: Some(_), ..
            } => "refused",
            Outcome {
                has_refused_value: true,
                ..
            } => "accepted while new fields are unset",
            _ => "accepted",
        };
        *counts.entry((pair.expected, verdict)).or_default() += 1;
        let fault = match pair.expected {
            Expected::Values => outcome.wrong.or(outcome.refusal).or(outcome.failure),
            Expected::ValuesOrRefusal => outcome.wrong,
            Expected::Anything => None,
        };
        faults.extend(fault.map(|it| format!("pair {} {}: {it}", pair.seed, pair.edits)));
    }
    println!("{counts:?}");
    assert_none(&faults);
}

fn assert_none(faults: &[String]) {
    assert!(
        faults.is_empty(),
        "in {}/pairs.rs:\n{}",
        env!("OUT_DIR"),
        faults.join("\n")
    );
}

/// Serves one version of all pairs at a time, and calls it with the other.
async fn run<K>(connect: impl AsyncFn(Router) -> (Channel, K)) -> Vec<Outcome> {
    let (log, mut outcomes) = (
        Log::default(),
        Vec::from_iter(PAIRS.iter().map(|_| Outcome::default())),
    );
    for served in [0, 1] {
        let add = |router, pair: &Pair| (pair.sides[served].serve)(router, log.clone());
        let (channel, _server) = connect(PAIRS.iter().fold(Router::new(), add)).await;
        for (pair, outcome) in PAIRS.iter().zip(&mut outcomes) {
            let (server, client, mut seed) = (
                &pair.sides[served],
                &pair.sides[1 - served],
                Seed::new(pair.seed),
            );
            for is_small in [true, false].repeat(CALLS / 2) {
                let mut random = || Random {
                    seed: seed.branch(),
                    is_small,
                    has_negative_zero: true,
                };
                *log.0.lock().unwrap() = (Some(random()), None);
                let (sent, got) = (client.call)(channel.clone(), random()).await;
                let handled = log.0.lock().unwrap().1.take();
                if let Some((arrived, _)) = handled
                    .as_ref()
                    .filter(|it| !sent.arrives_as(&it.0, server.terms(Some(client))))
                {
                    outcome.wrong = Some(format!("sent {sent:?}, and the handler got {arrived:?}"));
                }
                let last = match &handled {
                    Some((_, Ok(returned) | Err(returned))) => returned,
                    None => &sent,
                };
                let must_arrive = is_small && !last.contains(pair.fatal_variants);
                let sets_surplus = sent.sets(pair.surplus_fields) || sent.sets(&[forms::REMARK]);
                match (handled.map(|it| it.1), got) {
                    (None, Err(Meaning::Failed(Code::FailedPrecondition, why)))
                        if why.contains("the field is set") =>
                    {
                        outcome.has_refused_value = true;
                        if !sets_surplus {
                            outcome.failure = Some(format!("sent {sent:?}: {why}"));
                        }
                    }
                    // The reader of a serde type refuses a field that is set.
                    (None, Err(Meaning::Failed(_, why)))
                        if sets_surplus && why.contains("remark") =>
                    {
                        outcome.has_refused_value = true;
                    }
                    (None, Err(Meaning::Failed(Code::FailedPrecondition, why))) => {
                        assert!(
                            why.contains("the client has") && why.contains("the server has"),
                            "{why}"
                        );
                        outcome.refusal = Some(why);
                        break;
                    }
                    (_, Err(Meaning::Failed(Code::Internal, why))) => {
                        outcome.failure = outcome
                            .failure
                            .take()
                            .or_else(|| must_arrive.then_some(why));
                    }
                    (Some(Ok(returned)), Ok(got)) | (Some(Err(returned)), Err(got))
                        if returned.arrives_as(&got, client.terms(None)) =>
                    {
                        // A typed error that the client knows must arrive as that error.
                        if let (Meaning::Variant(identity, ..), Meaning::Failed(..)) =
                            (&returned, &got)
                            && must_arrive
                            && client.variants.contains(identity)
                        {
                            outcome.failure =
                                Some(format!("{returned:?} arrived without its type"));
                        }
                    }
                    (returned, got) => {
                        outcome.wrong =
                            Some(format!("returned {returned:?}, and the client got {got:?}"))
                    }
                }
            }
        }
    }
    outcomes
}

/// Number of calls of each pair in each direction.
const CALLS: usize = 24;
