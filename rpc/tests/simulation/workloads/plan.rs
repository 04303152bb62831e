//! [`Workload`]: the calls that a seed generates.

use super::service::Pace;
use crate::settings::{MS, SECOND};

pub const MIB: usize = 1 << 20;

/// The default of `Router::max_inbound_bytes`.
const DEFAULT_TOTAL_BYTES: usize = 1000 * MIB;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Once,
    Download,
    Upload,
    Chat,
    Post,
    Start,
}

/// Equal calls that begin at the same time.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    pub shape: Shape,
    pub calls: usize,
    /// Number of messages in each direction that streams.
    pub parts: usize,
    pub request_bytes: usize,
    pub response_bytes: usize,
    pub handler: Pace,
    pub client: Pace,
}

impl Group {
    pub fn bytes(&self) -> usize {
        self.calls * self.parts * (self.request_bytes + self.response_bytes)
    }

    /// Returns the unread responses that the server cannot prevent.
    pub fn uncounted_bytes(&self) -> usize {
        if !matches!(self.shape, Shape::Download | Shape::Chat) {
            return 0;
        }
        let in_client = (self.parts * self.response_bytes).min(MIB);
        // A handler that waits for seconds gives up its room, and its stream may then begin at the same time as all others.
        let is_late = matches!(self.handler, Pace::Paused(_));
        self.calls * (in_client + if is_late { self.response_bytes } else { 0 })
    }
}

#[derive(Debug)]
pub struct Workload {
    /// `None` keeps the default.
    pub total_bytes: Option<usize>,
    pub groups: Vec<Group>,
}

impl Workload {
    /// Two thirds of the seeds keep the default limits, and every tenth seed moves more than their total. The others have a smaller total.
    pub fn generate(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let total_bytes = (seed % 3 == 2).then_some(128 * MIB);
        let group_bytes = if seed % 10 == 9 {
            1200 * MIB
        } else {
            160 * MIB
        };
        let mut groups =
            Vec::from_iter((0..random.usize(1..=3)).map(|_| Self::group(&mut random, group_bytes)));
        // A flush waits for all one-way calls, so only one group of them can have a time of its own.
        let mut oneway_groups = 0..;
        groups.retain(|it| {
            !matches!(it.shape, Shape::Post | Shape::Start) || oneway_groups.next() == Some(0)
        });
        Self {
            total_bytes,
            groups,
        }
    }

    pub fn total_bytes(&self) -> usize {
        self.total_bytes.unwrap_or(DEFAULT_TOTAL_BYTES)
    }

    fn group(random: &mut fastrand::Rng, max_bytes: usize) -> Group {
        use Shape::{Chat, Download, Once, Post, Start, Upload};
        let shape = random
            .choice([Once, Download, Upload, Chat, Post, Start])
            .unwrap();
        let mut size = |is_used| {
            let sizes = [16, 3000, 20_000, 256 << 10, MIB, 3 * MIB, 8 * MIB];
            random.choice(sizes).filter(|_| is_used).unwrap_or(0)
        };
        let (request_bytes, response_bytes) = (
            size(shape != Download),
            size(matches!(shape, Once | Download | Chat)),
        );
        let mut pace = || {
            // One-way handlers take turns, so their pauses add up.
            let pause = if shape == Post { 20 * MS } else { 20 * SECOND };
            random
                .choice([
                    Pace::Quick,
                    Pace::Slow(20 * MS),
                    Pace::Paused(pause),
                    Pace::Few(4),
                ])
                .unwrap()
        };
        let (handler, client) = (pace(), pace());
        let streams = matches!(shape, Download | Upload | Chat);
        let mut group = Group {
            shape,
            calls: 1,
            parts: if streams {
                random.choice([1, 3, 6]).unwrap()
            } else {
                1
            },
            request_bytes,
            response_bytes,
            handler,
            client,
        };
        group.calls = random
            .choice([3, 40, 300, 300])
            .unwrap()
            .min(max_bytes / group.bytes());
        group
    }
}
