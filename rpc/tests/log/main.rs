//! Text from peers and users cannot add lines to a log.

mod fields;
mod lines;
