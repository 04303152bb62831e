//! Records the operations of clients on a few keys, and checks that the history is linearizable.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use blixard_harness::seed::Seed;
use blixard_raft_cluster::client::{Client, Outcome};
use tokio::{sync::watch, task::JoinSet};

use crate::raft::linearizable::{NEVER, Op, Operation, check};

/// Clients that write and read a few keys, and record every operation.
pub(crate) struct History {
    /// Operations on each key.
    operations: Arc<Mutex<BTreeMap<u64, Vec<Operation>>>>,
    clients: JoinSet<()>,
    stop: watch::Sender<bool>,
}

impl History {
    /// Starts the clients.
    pub(crate) fn record(client: &Arc<Client>, clients: u32, seed: &mut Seed) -> Self {
        let operations = Arc::default();
        let began = Instant::now();
        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for id in 0..clients {
            let (client, operations) = (Arc::clone(client), Arc::clone(&operations));
            tasks.spawn(run_client(
                client,
                id,
                seed.branch(),
                began,
                operations,
                stopped.clone(),
            ));
        }
        Self {
            operations,
            clients: tasks,
            stop,
        }
    }

    /// Stops the clients and checks their history. Returns the number of acknowledged operations, and the number of
    /// operations with an unknown outcome.
    ///
    /// # Panics
    /// Panics if no order of operations explains the history.
    pub(crate) async fn finish(mut self) -> (usize, usize) {
        self.stop.send_replace(true);
        while let Some(ended) = self.clients.join_next().await {
            ended.unwrap();
        }
        let operations = std::mem::take(&mut *self.operations.lock().unwrap());
        for (key, history) in &operations {
            if let Err(problem) = check(history) {
                for operation in history {
                    println!("{operation:?}");
                }
                panic!("the history of key {key} is not linearizable: {problem}");
            }
        }
        let all = operations.into_values().flatten();
        let (unclear, done): (Vec<_>, Vec<_>) = all.partition(|it| it.answer == NEVER);
        (done.len(), unclear.len())
    }
}

async fn run_client(
    client: Arc<Client>,
    id: u32,
    mut seed: Seed,
    began: Instant,
    operations: Arc<Mutex<BTreeMap<u64, Vec<Operation>>>>,
    mut stopped: watch::Receiver<bool>,
) {
    let now = || i64::try_from(began.elapsed().as_nanos()).unwrap();
    let mut number = 0_u64;
    while !*stopped.borrow() {
        let key = seed.within(0..KEYS);
        let name = format!("register/{key}");
        let call = now();
        let done = if seed.within(0..2) == 0 {
            // Each value is written only once.
            number += 1;
            let value = u64::from(id) << 32 | number;
            let op = Op::Put(value);
            match client.try_put(&name, &value.to_string()).await {
                Outcome::Done => Some((op, now())),
                Outcome::Unclear(_) => Some((op, NEVER)),
                Outcome::NotDone(_) => None,
            }
        } else {
            match client.try_get(&name).await {
                Ok(value) => {
                    let value = value.map(|it| it.parse().unwrap());
                    Some((Op::Got(value), now()))
                }
                Err(_) => None,
            }
        };
        if let Some((op, answer)) = done {
            let operation = Operation { call, answer, op };
            let mut operations = operations.lock().unwrap();
            operations.entry(key).or_default().push(operation);
        }
        // The clients of the load need the processors as well.
        let pause = Duration::from_millis(seed.within(1..10));
        let _ = tokio::time::timeout(pause, stopped.changed()).await;
    }
}

const KEYS: u64 = 5;
