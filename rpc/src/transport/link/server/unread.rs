//! [`Unread`]: charges the requests that wait in QUIC, because their handlers do not read them, to the memory of the server.
//!
//! A client keeps that data within its [credit](crate::transport::link::credit), but a server cannot rely on that. QUIC does not tell how
//! much data waits in a stream. The bytes that a connection has received and not read are an estimate from above, which the windows of the
//! unread streams bound. The server cannot refuse this data, so it ends the newest calls when it has no room.

use std::{
    mem,
    sync::{Arc, Mutex, OnceLock, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    call::{Allowance, Charge},
    platform::{JoinSet, lock, sleep, yield_to_sockets},
    transport::link::{
        budget::Budget,
        limits::MAX_CREDIT_BYTES,
        stream::{Pongs, Upload},
    },
};

/// The calls of one connection that have a stream of their own.
#[derive(Default)]
pub(super) struct Unread {
    list: Arc<List>,
    on_data: Arc<Notify>,
    /// Dropping the set ends the task.
    watcher: OnceLock<Mutex<JoinSet<()>>>,
}

type List = Mutex<Vec<Weak<Upload>>>;

impl Unread {
    pub(super) fn add(
        &self,
        server: Weak<dyn Pongs>,
        budget: &Budget,
        memory: &Arc<Allowance>,
        is_critical: bool,
    ) -> Arc<Upload> {
        let upload = Arc::new(Upload::new(Arc::clone(&self.on_data), server, is_critical));
        let mut list = lock(&self.list);
        if list.len() == list.capacity() {
            list.retain(|upload| upload.strong_count() > 0);
        }
        list.push(Arc::downgrade(&upload));
        drop(list);
        self.watcher.get_or_init(|| {
            let (list, on_data) = (Arc::clone(&self.list), Arc::clone(&self.on_data));
            let (budget, memory) = (budget.clone(), Arc::clone(memory));
            let mut watcher = JoinSet::new();
            watcher.spawn(async move {
                loop {
                    on_data.notified().await;
                    charge_while_unread(&list, &budget, &memory).await;
                }
            });
            Mutex::new(watcher)
        });
        self.on_data.notify_one();
        upload
    }
}

async fn charge_while_unread(list: &List, budget: &Budget, memory: &Arc<Allowance>) {
    let windows = budget.windows();
    let count = || {
        let received = windows.payload_bytes().1 as usize;
        (received, budget.read_bytes().load(Relaxed))
    };
    let (mut counted, mut held_bytes) = (count(), 0_usize);
    let mut charges = [false, true].map(|is_critical| Charge::new(memory, is_critical));
    loop {
        sleep(INTERVAL).await;
        let unread: Vec<_> = lock(list)
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|upload| upload.is_unread() && !upload.evicted.initialized())
            .collect();
        if unread.is_empty() {
            return windows.widen(0);
        }
        let before = mem::replace(&mut counted, count());
        held_bytes = held_bytes
            .saturating_add(counted.0.wrapping_sub(before.0))
            .saturating_sub(counted.1.wrapping_sub(before.1));
        // The data may be in any of the streams, so the end of a call is only known to help if the other windows cannot hold it all.
        let within =
            |streams: usize| held_bytes.min(streams.saturating_mul(windows.stream_window_bytes()));
        let (critical, ordinary) = unread.into_iter().partition(|upload| upload.is_critical);
        let mut left = 0;
        for (charge, mut uploads) in charges.iter_mut().zip::<[Vec<_>; 2]>([ordinary, critical]) {
            while let Err(status) = charge.set_unread(within(uploads.len()))
                && let Some(newest) = uploads.pop()
            {
                // The call first has to free its partly received message. Otherwise a burst would lose all of its calls at once.
                if newest.is_unread() && newest.evicted.set(status).is_ok() {
                    yield_to_sockets().await;
                }
            }
            left += uploads.len();
        }
        held_bytes = within(left);
        // A client without credit would otherwise fill the window of the connection, and block its other calls.
        windows.widen(if held_bytes > MAX_CREDIT_BYTES {
            2 * held_bytes
        } else {
            0
        });
    }
}

const INTERVAL: Duration = Duration::from_millis(50);
