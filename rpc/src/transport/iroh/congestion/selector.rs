//! [`Selector`]: the rule by which iroh chooses among its open paths to a peer.
//!
//! The default of iroh takes any direct path, however little it carries. It is private, so this module
//! repeats its preference for short round trips.

use std::time::Duration;

use iroh::endpoint::transports::{PathSelection, PathSelectionContext, PathSelector};

use super::meter::prefers_relay;

#[derive(Debug)]
pub(crate) struct Selector;

impl PathSelector for Selector {
    fn select(&self, context: &PathSelectionContext<'_>) -> PathSelection {
        let paths: Vec<_> = context
            .paths()
            .filter_map(|it| Some((it.stats()?, it)))
            .collect();
        let relay = prefers_relay(
            paths
                .iter()
                .map(|(stats, it)| (it.network_path().is_relay(), stats.bandwidth_estimate)),
        );
        let best = paths.iter().min_by_key(|(stats, path)| {
            let path = path.network_path();
            (
                path.is_relay() != relay,
                stats.rtt + MIN_GAIN * u32::from(Some(path) != context.current()),
            )
        });
        let mut selection = PathSelection::none();
        best.inspect(|(_, path)| selection.set(path));
        selection
    }
}

/// Gain in the round trip from which another path is chosen.
const MIN_GAIN: Duration = Duration::from_millis(5);
