//! Limits the depth, the memory and the time that any serde type takes while it is read.
//!
//! A reader calls [`lend`] with the budget of its message, [`measured`] inside of that, and [`metered`] for each pass over its input.
//!
//! | work of serde | limited by |
//! |---|---|
//! | reads from the deserializer, into the value or into a buffer | `metered`, which charges each part before it is stored |
//! | builds a value from a buffer, for `tag`, `content`, `untagged` and `flatten` | `measure`, which tries large input in `pieces` first, and takes the `footprint` of each result |
//! | tries the variants of an untagged enum | `failure`, which charges the time of each failed attempt |

mod failure;
mod footprint;
mod loan;
mod measure;
mod metered;
mod pieces;

pub(super) use loan::{Checkpoint, charge_bytes, exceed};
pub(crate) use loan::{charge_lent, lend};
pub(super) use measure::measured;
pub(super) use metered::{metered, watch_untyped};
pub(super) use pieces::Syntax;
