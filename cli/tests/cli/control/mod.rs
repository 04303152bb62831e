//! Commands that change a whole cluster. Each test has a network of its own, in which node N has the
//! address 127.0.42.N, or a host of its own in a `Site`.

mod hosts;
mod members;
mod reachable;
mod repairs;
mod sequences;
mod site;
mod storage;
mod transports;
mod trash;

use std::{
    collections::BTreeMap,
    ops::Deref,
    path::Path,
    time::{Duration, Instant},
};

use crate::user::{Running, User};

struct Cluster {
    nodes: BTreeMap<u64, Running>,
    user: User,
}

impl Cluster {
    /// Starts nodes that have not formed a cluster yet.
    async fn unformed(count: u64, options: &str) -> Self {
        let mut user = User::new();
        let hosts = Vec::from_iter((1..=count).map(|id| format!("--host node-{id}=127.0.42.{id}")));
        user.ok(&format!(
            "blixard node init c {} {options}",
            hosts.join(" ")
        ))
        .await;
        user.set("BLIXARD_CLUSTER", "c/admin");
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            user,
        };
        for id in 1..=count {
            cluster.up(id).await;
        }
        cluster
    }

    async fn form(&self) {
        self.ok("blixard node begin c/admin").await;
        self.until("blixard node status").await;
    }

    async fn up(&mut self, id: u64) {
        let host = Some(format!("/run/netns/h{id}")).filter(|it| Path::new(it).exists());
        let host = host.map(|it| format!("nsenter -n{it}")).unwrap_or_default();
        let mut node = self.spawn(&format!(
            "{host} env -C c/node-{id} sh -c 'exec blixard node run node*.toml' 2>>{id}.log"
        ));
        node.line().await;
        self.nodes.insert(id, node);
    }

    /// Adds a node with a token, and makes it the leader.
    async fn join(&mut self, id: u64) {
        let token = self.ok("blixard node token --role node").await;
        self.ok(&format!(
            "blixard node join {token} c/node-{id} --listen 127.0.42.{id} --port 74{id}0"
        ))
        .await;
        self.up(id).await;
        self.until(&format!("blixard member lead {id}")).await;
    }

    async fn kill(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().child.kill().await.unwrap();
    }

    /// Repeats a command until it succeeds.
    async fn until(&self, line: &str) {
        let began = Instant::now();
        while let (1.., out, errors) = self.run(line).await {
            assert!(
                began.elapsed().as_secs() < 60,
                "{line}: {out}{errors}\n{}",
                self.ok("tail *.log").await
            );
            tokio::time::sleep(Duration::from_millis(250) + began.elapsed() / 5).await;
        }
    }

    /// Checks the exit code of a command, and a part of its output or its errors.
    async fn says(&self, command: &str, exit: i32, part: &str) {
        let (code, said, _) = self.run(&format!("blixard {command} 2>&1")).await;
        assert!(
            code == exit && said.contains(part),
            "{command}: {code} {said}\n{}",
            self.ok("tail *.log").await
        );
    }
}

impl Deref for Cluster {
    type Target = User;

    fn deref(&self) -> &User {
        &self.user
    }
}

/// Returns the commands of a block of the manual, without `blixard`.
fn manual<const N: usize>(name: &str) -> [&'static str; N] {
    let block =
        include_str!("../../../../docs/OPERATING.md").split_once(&format!("```sh {name}\n"));
    let lines = block
        .unwrap()
        .1
        .lines()
        .map_while(|it| it.strip_prefix("blixard "));
    Vec::from_iter(lines.filter_map(|it| it.split('#').next()))
        .try_into()
        .unwrap()
}
