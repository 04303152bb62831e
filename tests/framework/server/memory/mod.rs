//! The one total of memory for requests, on every path to a handler and for every shape of call.

mod decoded;
mod load;
mod server;

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{
    Code, ConnectClient as _, Json, Result, Router, SizeLimits, Status, Streaming,
    call::Encoding,
    connect,
    inspect::{Inspect as _, InspectClient, Query},
    serve,
};
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use self::{
    load::{Caller, LARGE_BYTES, Shape},
    server::{Loose as _, LooseClient, Server, Store as _, StoreClient, StoreServer, Way},
};

const MIB: usize = 1 << 20;

/// Time limit for one flood on a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// Sends requests of `offered_bytes` at once. Returns the bytes that handlers keep, and the calls that still run.
async fn flood(
    server: &mut Server,
    callers: &[Caller],
    shape: Shape,
    offered_bytes: usize,
) -> (usize, JoinSet<Result<()>>) {
    let (count, mut calls) = (offered_bytes / shape.bytes(), JoinSet::new());
    for caller in callers.iter().cycle().take(count) {
        calls.spawn(caller.clone().call(shape));
    }
    let (mut kept, mut refused) = (0, 0);
    // Callers do not learn the fate of these calls, or only when the handler reads.
    let is_silent = matches!(shape, Shape::Oneway | Shape::Unread);
    // On most paths, these requests wait instead of being refused.
    let may_wait = matches!(shape, Shape::Unary | Shape::Download);
    while kept + refused < count {
        let may_end = is_silent || may_wait && kept > 0;
        let patience = if may_end {
            Duration::from_secs(2)
        } else {
            PATIENCE
        };
        tokio::select! {
            () = server.kept() => kept += 1,
            Some(ended) = calls.join_next() => if let Err(status) = ended.unwrap() {
                check_refusal(&status);
                refused += 1;
            },
            () = sleep(patience) => {
                assert!(may_end, "{kept} kept and {refused} refused of {count}");
                break;
            }
        }
    }
    (kept * shape.bytes(), calls)
}

#[track_caller]
fn check_refusal(status: &Status) {
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    assert!(status.message().contains("max_inbound_bytes"), "{status}");
}

/// Checks that one caller gets about half of the total, and starves nobody.
async fn check(way: Way) {
    const TOTAL_BYTES: usize = 8 * MIB;
    for shape in Shape::ALL.into_iter().filter(|shape| shape.works_on(way)) {
        println!("{way:?}, {shape:?}");
        let mut server = Server::start(way, TOTAL_BYTES).await;
        let greedy = [Caller::new(&server, 2).await];
        let (kept_bytes, calls) = flood(&mut server, &greedy, shape, 2 * TOTAL_BYTES).await;
        assert!(kept_bytes <= TOTAL_BYTES * 2 / 3, "{kept_bytes}");
        assert!(kept_bytes > 0 || shape == Shape::Unread);
        let (greedy, text) = (greedy[0].client(), "a".repeat(LARGE_BYTES));
        // On the other paths, the credit of the connection keeps the unread data small.
        if shape == Shape::Unread && !matches!(way, Way::Iroh | Way::Local | Way::Offered) {
            // Without a charge for the unread data, there would be room for this request.
            let larger = text.repeat(6);
            let refused = async { while greedy.measure(larger.clone()).await.is_ok() {} };
            timeout(PATIENCE, refused).await.unwrap();
        }
        if !matches!(way, Way::AddedTonic | Way::Relayed) {
            assert_eq!(
                soon(greedy.urgent(text.clone())).await.unwrap(),
                LARGE_BYTES
            );
        }
        // On the other paths, the server cannot tell these callers apart.
        let is_distinct = !matches!(way, Way::Local | Way::Axum | Way::Offered);
        let modest = Caller::new(&server, 3).await.client();
        if is_distinct {
            assert_eq!(
                soon(modest.measure(text.clone())).await.unwrap(),
                LARGE_BYTES
            );
        } else if shape != Shape::Unread {
            assert_eq!(soon(modest.measure("a".into())).await.unwrap(), 1);
        }
        drop(calls);
        if shape != Shape::Oneway {
            // The memory returns when the calls end.
            let larger = text.repeat(4);
            let admitted = async { while greedy.measure(larger.clone()).await.is_err() {} };
            timeout(PATIENCE, admitted).await.unwrap();
        }
    }
}

macro_rules! ways {
    ($($name:ident: $way:ident),*) => {$(
        #[tokio::test]
        async fn $name() {
            check(Way::$way).await;
        }
    )*};
}

ways!(
    over_iroh: Iroh, over_grpc: Grpc, over_grpc_web: Web, as_json: Json, over_a_local_socket: Local, in_axum: Axum, in_tonic: Tonic,
    to_offered_services: Offered, to_services_of_tonic: AddedTonic, through_a_relay: Relayed
);

/// Prints the peak of memory for each kind of request.
#[tokio::test]
#[ignore = "takes minutes"]
async fn the_peak_stays_near_the_total_at_ten_times_the_load() {
    const TOTAL_BYTES: usize = 64 * MIB;
    const SHAPES: [Shape; 6] = [
        Shape::Unary,
        Shape::Compressed,
        Shape::Decoded,
        Shape::Upload,
        Shape::Small,
        Shape::Unread,
    ];
    println!("peak above the idle process in MiB, for {SHAPES:?}");
    let mut highest = 0;
    for way in Way::ALL {
        let mut row = format!("| {way:?} |");
        for shape in SHAPES {
            // Over HTTP/1.1, each small call would need a connection. The server of tonic resets a connection with thousands of refused calls.
            if !shape.works_on(way)
                || shape == Shape::Small && matches!(way, Way::Web | Way::Json | Way::Tonic)
            {
                row += " |";
                continue;
            }
            let mut server = Server::start(way, TOTAL_BYTES).await;
            let mut callers = Vec::new();
            for number in 2..6 {
                callers.push(Caller::new(&server, number).await);
            }
            soon(callers[0].client().measure(String::new()))
                .await
                .unwrap();
            let idle_bytes = server.peak_bytes();
            let (kept_bytes, _calls) = flood(&mut server, &callers, shape, 10 * TOTAL_BYTES).await;
            assert!(
                kept_bytes <= TOTAL_BYTES && (kept_bytes > 0 || shape == Shape::Unread),
                "{way:?}, {shape:?}: {kept_bytes}"
            );
            let peak_bytes = server.peak_bytes() - idle_bytes;
            row += &format!(" {} |", peak_bytes / MIB);
            highest = highest.max(peak_bytes);
        }
        println!("{row}");
    }
    // The highest peak includes the buffers of 640 connections.
    assert!(highest <= TOTAL_BYTES * 5 / 2, "{} MiB", highest / MIB);
}

/// Each request would take more memory than the process of the server can allocate, or hours.
#[tokio::test]
async fn short_requests_of_each_kind_are_refused_under_a_cap() {
    let rows = || decoded::insert(json!(vec![json!({}); 200_000]));
    for way in [Way::Iroh, Way::Grpc] {
        let server = Server::start(way, 160 * MIB).await;
        let client = LooseClient::new(connect(&server.target).await.unwrap());
        for refused in [
            client.rows(vec![(); 2_000_000]).await,
            client.table(decoded::empty_rows(200_000)).await,
            client.tagged(rows()).await,
            client.json(Json(rows())).await,
            client.query(decoded::nest(60, json!([1]))).await,
        ] {
            decoded::check_refusal(&refused.unwrap_err());
        }
        client.table(decoded::empty_rows(10)).await.unwrap();
        assert!(server.peak_bytes() < 200 * MIB, "{}", server.peak_bytes());
    }
}

#[tokio::test]
async fn decoded_values_of_each_kind_count_towards_the_total() {
    let server = Server::start(Way::Grpc, 16 * MIB).await;
    let client = LooseClient::new(connect(&server.target).await.unwrap());
    let rows = || decoded::insert(json!(vec![json!({}); 5000]));
    for refused in [
        client.table(decoded::empty_rows(5000)).await,
        client.tagged(rows()).await,
        client.json(Json(rows())).await,
    ] {
        check_refusal(&refused.unwrap_err());
    }
}

#[tokio::test]
async fn transports_share_the_total_and_inspection_shows_it() -> Result<()> {
    let router = Router::from(StoreServer::new(())).max_inbound_bytes(8 * MIB);
    let server = serve(router).bind("127.0.0.1:0").grpc("127.0.0.1:0");
    let server = server
        .inspect(|_: &blixard_rpc::middleware::Caller<'_>| Ok(()))
        .spawn()
        .await?;
    let over_iroh = connect(server.ticket()).await?;
    let over_grpc = StoreClient::new(connect(server.grpc_url().unwrap()).await?);
    let inspect = InspectClient::new(over_iroh.clone());
    let wait_for = async |used: std::ops::Range<usize>| loop {
        let mut limits = inspect.overview(Query::default()).await.unwrap().limits;
        limits.retain(|limit| limit.name == "Router::max_inbound_bytes");
        assert!(matches!(&limits[..], [total] if total.limit == 8 << 20));
        if used.contains(&(limits[0].used as usize)) {
            break;
        }
    };
    let (client, text) = (StoreClient::new(over_iroh.clone()), "a".repeat(5 * MIB));
    over_grpc.measure(text.clone()).await?;
    let kept = text.clone();
    let kept = tokio::spawn(async move { client.put(kept).await });
    soon(wait_for(5 * MIB..6 * MIB)).await;
    check_refusal(&over_grpc.measure(text.clone()).await.unwrap_err());
    kept.abort();
    soon(wait_for(0..1)).await;
    over_grpc.measure(text).await.map(drop)
}

#[tokio::test]
async fn an_upload_may_be_longer_than_the_total() -> Result<()> {
    let router = Router::from(StoreServer::new(())).max_inbound_bytes(4 * MIB);
    let server = serve(router)
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .spawn()
        .await?;
    for target in [server.ticket(), server.grpc_url().unwrap()] {
        let channel = connect(target).await?;
        for channel in [channel.clone(), channel.compress(Encoding::Zstd)] {
            let parts = Streaming::from_iter(vec!["a".repeat(MIB); 12]);
            assert_eq!(StoreClient::new(channel).count(parts).await?, 12 * MIB);
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_default_follows_the_limit_for_messages() -> Result<()> {
    for (limits, total) in [
        (SizeLimits::new(), 1000 << 20),
        (SizeLimits::HIGHEST, 4 << 30),
    ] {
        let server = serve(StoreServer::new(()))
            .limits(limits)
            .bind("127.0.0.1:0");
        let server = server
            .inspect(|_: &blixard_rpc::middleware::Caller<'_>| Ok(()))
            .spawn()
            .await?;
        let inspect = InspectClient::connect(server.ticket()).await?;
        let limits = inspect.overview(Query::default()).await?.limits;
        let gauge = limits
            .iter()
            .find(|limit| limit.name == "Router::max_inbound_bytes");
        assert_eq!(gauge.unwrap().limit, total);
    }
    Ok(())
}
