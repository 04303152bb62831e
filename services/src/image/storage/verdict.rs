//! [`Verdict`]: the result of comparing a copy with its hash.

use std::{collections::BTreeMap, time::SystemTime};

use tokio::time::Instant;

use crate::image::validate::Word;

/// The latest result for each content that was read.
pub(super) type Verdicts = BTreeMap<Word, Verdict>;

#[derive(Clone, Copy)]
pub(super) struct Verdict {
    pub(super) version: Version,
    pub(super) is_intact: bool,
    pub(super) at: Instant,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Version {
    /// Inode, size and time of modification.
    pub(super) content: (u64, u64, SystemTime),
    /// Time of the last status change. It also changes when the file gets a second name, as it does for each guest.
    pub(super) status: (i64, i64),
}
