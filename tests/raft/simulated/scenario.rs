//! Generated faults under load. Replicas must never differ, the history must be linearizable, and the cluster must recover.

use std::{
    cell::{Cell, RefCell},
    env,
    ops::Range,
    panic::catch_unwind,
    thread,
    time::Duration,
};

use blixard_rpc::Code;
use futures_util::future::{join_all, join3};
use tokio::time::sleep;

use crate::{
    command::{Put, put},
    lab::{Lab, MODES, Storage, run, seconds},
    linearizable::{NEVER, Op, Operation, check},
    member::{Order, Store as _},
};

#[test]
fn generated_scenarios_keep_the_invariants() {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let parts = (0..threads).map(|part| {
        let failed = seeds()
            .skip(part)
            .step_by(threads)
            .filter(|seed| catch_unwind(|| timeline(*seed)).is_err());
        thread::spawn(|| Vec::from_iter(failed.take(10)))
    });
    let parts = Vec::from_iter(parts);
    let failed = Vec::from_iter(parts.into_iter().flat_map(|it| it.join().unwrap()));
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn a_seed_has_one_history() {
    for seed in seeds().take(4) {
        let (here, there) = (
            timeline(seed),
            thread::spawn(move || timeline(seed)).join().unwrap(),
        );
        let difference = here.lines().zip(there.lines()).find(|it| it.0 != it.1);
        assert!(here == there, "seed {seed}: {difference:?}");
    }
}

fn seeds() -> Range<u64> {
    let text = env::var("SEEDS").unwrap_or_else(|_| "0..32".to_owned());
    let mut numbers = text.split("..").map(|it| {
        it.parse()
            .expect("SEEDS is a number, or a range such as 0..100")
    });
    let start = numbers.next().unwrap();
    start..numbers.next().unwrap_or(start + 1)
}

fn timeline(seed: u64) -> String {
    let storage = if seed % 4 == 3 {
        Storage::Own
    } else {
        Storage::Provided
    };
    let timeline = run(seed, storage, MODES[seed as usize % 3], async |lab| {
        Scenario {
            lab,
            clock: Cell::default(),
            history: RefCell::default(),
            is_over: Cell::default(),
        }
        .run()
        .await;
    });
    if seeds().count() == 1 {
        println!("{timeline}");
    }
    timeline
}

const KEYS: u64 = 2;

struct Scenario<'a> {
    lab: &'a Lab,
    clock: Cell<i64>,
    history: RefCell<[Vec<Operation>; KEYS as usize]>,
    is_over: Cell<bool>,
}

impl Scenario<'_> {
    async fn run(&self) {
        let lab = self.lab;
        for id in 1..=5 {
            if self.one_in(2) {
                lab.upgrade(id).await
            } else {
                lab.start(id).await
            }
        }
        lab.form(lab.sim.random(3..6)).await;
        let uses_new_field = self.one_in(3);
        let clients = join_all((0..3).map(|_| self.client(uses_new_field)));
        join3(Box::pin(self.faults()), self.administrator(), clients).await;

        lab.sim.heal();
        for id in 1..=5 {
            if uses_new_field {
                lab.upgrade(id).await;
            }
            self.revive(id).await;
        }
        for attempt in 1.. {
            lab.settle().await;
            let leader = lab.leader().unwrap();
            if self.read(leader, 0).await
                && self.read(leader, 1).await
                && lab.write(put(KEYS, 0)).await.is_ok()
            {
                break;
            }
            assert!(attempt < 3, "the healed cluster does not answer");
            // After a failed transfer, the leader refuses calls until the next election.
            sleep(seconds(5)).await;
        }
        lab.settle().await;
        lab.sim.note(format!(
            "{:?}",
            lab.member(lab.leader().unwrap()).app.table()
        ));
        (1..=5).for_each(|id| lab.crash(id));
        self.history
            .borrow()
            .iter()
            .for_each(|it| check(it).unwrap());
    }

    async fn faults(&self) {
        let (lab, sim) = (self.lab, &self.lab.sim);
        for _ in 0..sim.random(8..24) {
            // Some faults hit the recovery from the previous one.
            self.pause(if self.one_in(3) { 60 } else { 3000 }).await;
            let id = lab
                .leader()
                .filter(|_| self.one_in(3))
                .unwrap_or_else(|| self.any());
            let (host, other) = (lab.host(id), lab.host((id + sim.random(0..4)) % 5 + 1));
            match sim.random(0..18) {
                0 | 1 => lab.crash(id),
                2 => {
                    lab.crash(id);
                    lab.start(id).await;
                }
                3 if self.one_in(2) => {
                    (1..=5).for_each(|id| lab.crash(id));
                    join_all((1..=5).map(|id| lab.start(id))).await;
                }
                4 => (1..=5)
                    .filter(|it| *it != id)
                    .for_each(|it| sim.partition(&host, &lab.host(it))),
                5 => sim.partition(&host, &other),
                6 => sim.block(&host, &other),
                7 => sim.reset(&host, &other),
                8 => sim.delay(&host, &other, Duration::from_millis(sim.random(1..400))),
                9 => {
                    host.freeze();
                    self.pause(5000).await;
                    host.thaw();
                }
                10 => lab.upgrade(id).await,
                11 | 12 => {
                    lab.mode.set(MODES[sim.random(0..3) as usize]);
                    sim.note(format!("moves {host} to {:?}", lab.mode.get()));
                    lab.running(id)
                        .into_iter()
                        .for_each(|it| it.transport.set_mode(lab.mode.get()).unwrap());
                }
                13 | 14 => sim.heal(),
                _ => drop(join_all((1..=5).map(|id| self.revive(id))).await),
            }
        }
        self.is_over.set(true);
    }

    async fn administrator(&self) {
        let lab = self.lab;
        while !self.is_over.get() {
            self.pause(2000).await;
            // The members 1 and 2 stay, so that each member can ask one that it knows.
            let (leader, any, changed) =
                (lab.leader().unwrap_or(1), self.any(), lab.sim.random(3..6));
            let (id, what, order) = match lab.sim.random(0..8) {
                0 | 1 => (
                    leader,
                    format!("add m{changed}"),
                    Order::Add(changed, lab.info(changed)),
                ),
                2 => (leader, format!("remove m{changed}"), Order::Remove(changed)),
                3 => (leader, format!("transfer to m{any}"), Order::Transfer(any)),
                4 | 5 => (leader, "snapshot".to_owned(), Order::Snapshot),
                _ => (any, "snapshot".to_owned(), Order::Snapshot),
            };
            lab.sim.note(format!("orders m{id}: {what}"));
            let result = lab
                .on(id, seconds(4), |it| async move { it.app.run(order).await })
                .await;
            lab.sim
                .note(format!("{what}: {:?}", result.map_err(|it| it.to_string())));
        }
    }

    async fn client(&self, uses_new_field: bool) {
        while !self.is_over.get() {
            self.pause(if self.one_in(2) { 10 } else { 1000 }).await;
            let id = self
                .lab
                .leader()
                .filter(|_| self.one_in(2))
                .unwrap_or_else(|| self.any());
            let key = self.lab.sim.random(0..KEYS);
            if self.one_in(2) {
                self.read(id, key).await;
                continue;
            }
            let (call, is_direct) = (self.now(), self.one_in(2));
            let put = Put {
                ttl: (uses_new_field && self.one_in(8)).then(|| self.lab.sim.random(0..2) * 60),
                ..put(key, call as u64)
            };
            let written = self.lab.on(id, seconds(2), |it| async move {
                if is_direct {
                    it.app.run(Order::Write(put)).await
                } else {
                    it.leader.put(put).await
                }
            });
            let answer = match written.await {
                Ok(()) => self.now(),
                // Nobody may ever read this value.
                Err(status) if is_direct && status.code() == Code::FailedPrecondition => continue,
                Err(status) if uses_new_field && status.code() == Code::InvalidArgument => continue,
                Err(_) => NEVER,
            };
            self.history.borrow_mut()[key as usize].push(Operation {
                call,
                answer,
                op: Op::Put(call as u64),
            });
        }
    }

    async fn read(&self, id: u64, key: u64) -> bool {
        let call = self.now();
        let read = self
            .lab
            .on(id, seconds(2), |it| async move { it.leader.get(key).await })
            .await;
        let read = read.map(|it| Operation {
            call,
            answer: self.now(),
            op: Op::Got(it),
        });
        read.map(|it| self.history.borrow_mut()[key as usize].push(it))
            .is_ok()
    }

    async fn revive(&self, id: u64) {
        if self.lab.running(id).is_none() {
            self.lab.start(id).await;
        }
    }

    async fn pause(&self, longest_ms: u64) {
        sleep(Duration::from_millis(self.lab.sim.random(1..longest_ms))).await;
    }

    fn now(&self) -> i64 {
        self.clock.replace(self.clock.get() + 1)
    }

    fn any(&self) -> u64 {
        self.lab.sim.random(1..6)
    }

    fn one_in(&self, count: u64) -> bool {
        self.lab.sim.random(0..count) == 0
    }
}
