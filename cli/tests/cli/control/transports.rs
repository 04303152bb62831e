//! Moves between gRPC and iroh.

use std::time::Duration;

use blixard_harness::lab;
use blixard_node::{
    admin::status::Admin,
    store::kv::{Kv as _, KvClient},
};
use blixard_rpc::Context;
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::{Cluster, manual};

#[tokio::test]
async fn a_cluster_moves_under_load_and_stays_after_restarts() {
    if !lab::enter() {
        return;
    }
    let mut cluster = Cluster::unformed(3, "").await;
    cluster.form().await;
    let [status, dry_run, forth, back] = manual("transports");
    cluster.says(status, 0, "raft     grpc").await;
    cluster.says(dry_run, 0, "nothing was changed").await;
    cluster
        .says("transport move iroh kw", 2, "no service")
        .await;
    cluster.says("transport cancel", 1, "no move").await;
    cluster.writing(cluster.moves(forth)).await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    for id in 1..=3 {
        cluster.up(id).await;
    }
    cluster.until("blixard kv put a 1").await;
    cluster.carries("iroh").await;
    cluster.writing(cluster.moves(back)).await;

    let stock = "call https://127.0.42.1:7400 KvService/Get '{\"key\": \"a\"}' --user-agent shop \
                 --cacert c/admin/authority.pem --cert c/admin/client/certificate.pem \
                 --cert-key c/admin/client/key.pem";
    cluster.says(stock, 0, "1").await;
    cluster.says(status, 0, "(shop").await;
    cluster.says(forth, 1, "add --yes").await;
    cluster.moves("transport move iroh --yes").await;
    cluster.says(stock, 1, "call it over iroh").await;
    cluster
        .says("transport reset", 1, "names another transport")
        .await;

    cluster
        .ok("printf '[transport]\\npinned = true' >>c/node-1/node.toml")
        .await;
    cluster
        .ok(&format!(
            "kill -HUP {}",
            cluster.nodes[&1].child.id().unwrap()
        ))
        .await;
    cluster.until(&format!("blixard {stock}")).await;
    cluster
        .says(forth, 1, "node 1 has `transport.pinned`")
        .await;
    cluster.moves(back).await;
}

#[tokio::test]
async fn a_move_goes_back_without_udp_and_outlives_its_leader() {
    if !lab::enter() {
        return;
    }
    let mut cluster = Cluster::unformed(3, "").await;
    cluster.form().await;
    cluster.until("blixard member lead 1").await;
    cluster
        .writing(async {
            let mut moving =
                cluster.spawn("blixard transport move iroh status kv raft --observe 2s 2>said");
            // The next step opens iroh for the writes.
            while !moving.line().await.starts_with("[2/") {}
            lab::run(
                "nft 'table t { chain c { type filter hook input priority 0; \
                  meta l4proto udp ip daddr 127.0.42.3 drop; }; }'",
            );
            assert_eq!(moving.end().await, Some(1));
        })
        .await;
    cluster.ok("grep 'taken back' said").await;
    cluster
        .until("blixard transport status | grep 'status   grpc  '")
        .await;
    cluster.says("transport move iroh", 1, "over iroh").await;
    lab::run("nft delete table t");
    cluster.until("blixard transport move iroh --dry-run").await;

    cluster
        .spawn("blixard transport move iroh --observe 500ms")
        .line()
        .await;
    cluster.kill(1).await;
    // Each step waits for the dead member.
    for step in [4, 7] {
        cluster
            .until(&format!("grep '{step}/11]\\|going back' 2.log 3.log"))
            .await;
    }
    cluster
        .until("grep 'close grpc\\|going back' 2.log 3.log")
        .await;
    cluster.up(1).await;
    cluster
        .until("blixard node status && blixard transport move iroh --dry-run")
        .await;
    cluster.moves("transport move iroh").await;
    cluster.carries("iroh").await;
}

#[tokio::test]
async fn a_cluster_starts_on_iroh_alone() {
    if !lab::enter() {
        return;
    }
    let mut cluster = Cluster::unformed(1, "--iroh-only").await;
    cluster.form().await;
    cluster
        .says("transport move grpc", 1, "no address for grpc")
        .await;
    cluster.join(2).await;
    cluster
        .ok("blixard kv put a 1 && ! { ss -ltn; blixard member ls; } | grep 'LISTEN.*:74.0\\|https'")
        .await;
    cluster.carries("iroh").await;
    cluster.says("transport reset", 0, "files choose").await;
}

impl Cluster {
    /// Completes a move. On a busy machine, the cluster can rightly go back because of the latency.
    pub(super) async fn moves(&self, command: &str) {
        for _ in 0..5 {
            match self
                .run(&format!("blixard {command} --observe 100ms"))
                .await
            {
                (0, ..) => return,
                (_, _, said) => assert!(
                    ["take ", "takes ", "no answer within"]
                        .iter()
                        .any(|it| said.contains(it)),
                    "{said}"
                ),
            }
        }
        panic!("{command} was always taken back");
    }

    async fn carries(&self, transport: &str) {
        self.until(&format!(
            "[ $(blixard transport status | grep -c '^[a-z]* *{transport}  ') = 9 ]"
        ))
        .await;
    }

    /// Writes to all nodes during `work`. No write may fail, and none is repeated.
    async fn writing(&self, work: impl Future<Output = ()>) {
        let admin = Admin::of(&self.path("c/admin")).await.unwrap();
        let (mut writers, (done, is_done)) = (JoinSet::new(), watch::channel(false));
        for (id, channel) in admin.channels.clone() {
            let (kv, cx, is_done) = (
                KvClient::new(channel),
                Context::background(),
                is_done.clone(),
            );
            writers.spawn(async move {
                let mut count = 0;
                while !*is_done.borrow() {
                    count += 1;
                    kv.put(&cx, id.to_string(), count.to_string())
                        .await
                        .unwrap();
                    sleep(Duration::from_millis(40)).await;
                }
                assert_eq!(
                    kv.get(&cx, id.to_string()).await.unwrap(),
                    Some(count.to_string())
                );
            });
        }
        work.await;
        done.send_replace(true);
        writers.join_all().await;
    }
}
