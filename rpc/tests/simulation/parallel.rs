//! A simulated server stands for one with several workers, on which concurrent calls race.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU32, Ordering},
};

use blixard_rpc::{ConnectClient as _, Result, iroh_service, serve, testing::simulate};

#[iroh_service]
trait Counter {
    async fn count(&self) -> Result<u32>;
}

struct Count(AtomicU32);

impl Counter for Count {
    async fn count(&self) -> Result<u32> {
        Ok(self.0.fetch_add(1, Ordering::Relaxed))
    }
}

#[test]
fn the_seed_orders_calls_that_arrive_together() {
    for is_grpc in [false, true] {
        let is_in_order = |seed| {
            simulate(seed, async |sim| {
                let server = serve(CounterServer::new(Count(0.into())))
                    .bind("any:1")
                    .grpc("any:80");
                let server = sim.host("hub").run(server.spawn()).await?;
                let target = if is_grpc {
                    "http://hub:80".into()
                } else {
                    server.ticket()
                };
                let client = CounterClient::connect(target).await?;
                client.count().await?;
                let (first, second) = tokio::try_join!(biased; client.count(), client.count())?;
                Ok(first < second)
            })
        };
        let orders = BTreeSet::from_iter((0..60).map(is_in_order));
        assert_eq!(orders.len(), 2, "over gRPC: {is_grpc}");
    }
}
