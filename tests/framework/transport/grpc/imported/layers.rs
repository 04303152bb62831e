//! Generic layers of tower around routers and channels.

use std::time::Duration;

use blixard_rpc::{
    Channel, Code, Layer, Memory, Result, Router, Status, iroh_service, middleware::from_tower,
};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tower::ServiceBuilder;

#[iroh_service]
trait Sleeper {
    #[rpc(deadline = "15s")]
    async fn sleep(&self, seconds: u64) -> Result<()> {
        sleep(Duration::from_secs(seconds)).await;
        Err(Status::aborted("awake"))
    }
}

impl Sleeper for () {}

/// Makes concurrent calls through the layer, on the server and on the client. Each case has the
/// seconds of the handler, the code, and the seconds until the call ends.
async fn check(layer: impl Layer + Clone, cases: &[(u64, Code, u64)]) {
    for is_on_server in [true, false] {
        let router = Router::from(SleeperServer::new(()));
        let client = SleeperClient::new(match is_on_server {
            true => Channel::new(Memory::new(router.layer(layer.clone()))),
            false => Channel::new(layer.layer(Memory::new(router))),
        });
        let began = Instant::now();
        let calls = cases.iter().map(async |(seconds, ..)| {
            let code = client.sleep(*seconds).await.unwrap_err().code();
            (*seconds, code, began.elapsed().as_secs())
        });
        assert_eq!(join_all(calls).await, cases);
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_rate_limits_and_load_shedding_work_on_both_sides() {
    use Code::{Aborted, DeadlineExceeded, ResourceExhausted};

    let (new, time) = (ServiceBuilder::new, Duration::from_secs);
    check(
        from_tower(new().timeout(time(2))),
        &[(1, Aborted, 1), (9, DeadlineExceeded, 2)],
    )
    .await;
    check(
        from_tower(new().rate_limit(1, time(10))),
        &[(1, Aborted, 1), (1, Aborted, 11), (1, DeadlineExceeded, 15)],
    )
    .await;
    check(
        from_tower(new().load_shed().concurrency_limit(2)),
        &[(1, Aborted, 1), (1, Aborted, 1), (1, ResourceExhausted, 0)],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_clones_of_a_router_share_a_limit_and_keep_their_own_services() {
    use blixard_rpc::middleware::{Deadline, Stack};

    let limit = from_tower(
        ServiceBuilder::new()
            .load_shed()
            .rate_limit(2, Duration::from_secs(60)),
    );
    let empty = Router::new().layer(Stack::new(Deadline::default(), limit));
    let full = empty.clone().add(SleeperServer::new(()));
    for (router, code) in [
        (empty, Code::Unimplemented),
        (full.clone(), Code::Aborted),
        (full.partial_reflection(), Code::ResourceExhausted),
    ] {
        assert_eq!(
            SleeperClient::new(Memory::new(router))
                .sleep(0)
                .await
                .unwrap_err()
                .code(),
            code
        );
    }
}
