//! [`Uploads`]: keeps requests that busy handlers do not read from blocking the other calls of a connection.
//!
//! All streams share the connection's receive window, and the window of a QUIC stream cannot shrink. So the
//! connection's window grows with the unread bytes, as far as the server's limit allows. At that limit, the
//! newest unread uploads fail.

use std::{
    mem,
    sync::{Arc, Mutex, Once, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use crate::{
    message::Status,
    platform::{lock, sleep, spawn},
    server::admission::{Caller, Exceeded, Held},
    transport::link::{
        budget::Budget,
        io::{CloseCode, Link},
        stream::Upload,
    },
};

/// The streams of requests on one connection.
pub(super) struct Uploads {
    list: Arc<List>,
    watched: Once,
}

type List = Mutex<Vec<Weak<Upload>>>;

impl Uploads {
    pub(super) fn new() -> Self {
        Self {
            list: Arc::default(),
            watched: Once::new(),
        }
    }

    pub(super) fn add(
        &self,
        upload: &Arc<Upload>,
        link: &impl Link,
        budget: &Budget,
        caller: &Caller,
    ) {
        let mut list = lock(&self.list);
        if list.len() == list.capacity() {
            list.retain(|it| it.strong_count() > 0);
        }
        list.push(Arc::downgrade(upload));
        if list.len() > link.spare_streams() {
            self.watched.call_once(|| {
                let charge = caller.hold_unread();
                spawn(watch(
                    Arc::downgrade(&self.list),
                    link.clone(),
                    budget.clone(),
                    charge,
                ));
            });
        }
    }
}

/// Returns the most data that can wait in one stream.
pub(super) fn stream_window_bytes(link: &impl Link) -> usize {
    SPARE_BYTES / link.spare_streams().max(1)
}

/// Adapts the window until the connection ends.
async fn watch(list: Weak<List>, link: impl Link, budget: Budget, mut charge: Held) {
    let stream_bytes = stream_window_bytes(&link);
    // QUIC announces room only when an eighth of the window is free.
    let room_for = |bytes: usize| (bytes.saturating_sub(FREE_BYTES) / 7).saturating_mul(8);
    let (mut counted, mut held, mut granted, mut blocked) = ((0, 0), 0_usize, 0_usize, 0);
    let (mut buffered, mut overdrawn) = (0_usize, 0);
    loop {
        sleep(INTERVAL).await;
        let Some(list) = list.upgrade() else { return };
        let unread: Vec<_> = lock(&list)
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|it| it.is_unread() && !it.evicted.initialized())
            .collect();
        let now = (
            link.payload_bytes().1 as usize,
            budget.read_bytes().load(Relaxed),
        );
        let before = mem::replace(&mut counted, now);
        let (received, read) = (now.0.wrapping_sub(before.0), now.1.wrapping_sub(before.1));
        // An estimate from above: acknowledgements and the data of cancelled calls are never read either.
        let most = unread.len().saturating_mul(stream_bytes);
        held = held.saturating_add(received).saturating_sub(read).min(most);

        // Credit cannot be taken back, and the peer may use it on any stream.
        let capacity = budget.readers().load(Relaxed).saturating_mul(stream_bytes);
        buffered = buffered
            .saturating_add(received)
            .saturating_sub(read)
            .min(capacity);
        let used = granted.min(room_for(buffered));
        if let Err(exceeded) = charge.set(used) {
            overdrawn += 1;
            if overdrawn > BLOCKED_CHECKS {
                return link.close(CloseCode::Shutdown, no_room(exceeded).message());
            }
            evict(&link, &unread, exceeded);
            continue;
        }
        overdrawn = 0;
        let mut grant = |bytes| {
            let room = room_for(bytes).max(used);
            charge.set(room).map(|()| room)
        };
        match grant(held.saturating_mul(2).min(most)).or_else(|_| grant(held)) {
            Ok(room) => (granted, blocked) = (granted.max(room), 0),
            Err(exceeded) => {
                // If packets arrive but not even pings, the window is really full.
                blocked = if read > 0 {
                    0
                } else {
                    blocked + u32::from(received > 0)
                };
                if blocked >= BLOCKED_CHECKS {
                    blocked = 0;
                    evict(&link, &unread[unread.len() * 3 / 4..], exceeded);
                }
            }
        }
        link.widen(granted);
    }
}

fn evict(link: &impl Link, uploads: &[Arc<Upload>], exceeded: Exceeded) {
    let status = no_room(exceeded);
    tracing::warn!(peer = %link.peer(), count = uploads.len(), %status, "ended uploads");
    for upload in uploads {
        let _ = upload.evicted.set(status.clone());
    }
}

fn no_room(Exceeded(limit): Exceeded) -> Status {
    Status::resource_exhausted(format!(
        "the server has no room for more requests that their handlers have not read: all peers share {limit} bytes for \
         unread streams (`IrohServer::max_unread_bytes`, `GrpcServer::max_unread_bytes`, `--max-buffer-bytes` of a tunnel)"
    ))
}

/// Bytes of the [spare streams](Link::spare_streams) together.
const SPARE_BYTES: usize = 32 << 20;

/// Unread bytes for which [`Link::make_room`] provides without a charge.
const FREE_BYTES: usize = 48 << 20;

const INTERVAL: Duration = Duration::from_millis(250);

const BLOCKED_CHECKS: u32 = 3;
