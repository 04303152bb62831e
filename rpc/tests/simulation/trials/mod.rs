//! Trials: scenarios with one fault or one limit, so that the manual determines the result and the time of each call.
//!
//! The seed draws the kind of channel, the direction, the settings, the shapes, and sizes and times on both sides of the limit.

mod connecting;
mod dual;
mod ending;
mod groups;
mod handlers;
mod limits;
mod oneway;
mod outages;
mod retries;
mod rig;
mod rights;
mod traffic;

use blixard_rpc::testing::Simulation;

use crate::ledger::Ledger;

macro_rules! trials {
    ($($module:ident: $($name:ident)*;)*) => {
        const NAMES: &[&str] = &[$($(stringify!($name),)*)*];

        /// Runs the trial of a seed. Returns `None` if the seed belongs to a scenario with several faults.
        pub async fn run(seed: u64, sim: &Simulation) -> Option<Ledger> {
            let name = *NAMES.get((seed % ROUND) as usize)?;
            sim.note(format!("begins the trial `{name}`"));
            $($(if name == stringify!($name) {
                return Some(Box::pin($module::$name(sim)).await.finish().await);
            })*)*
            None
        }
    };
}

/// Number of seeds in which each trial runs once.
pub const ROUND: u64 = NAMES.len() as u64 + 4;

/// Returns the first seed of a trial.
pub fn seed_of(name: &str) -> u64 {
    NAMES.iter().position(|it| *it == name).unwrap() as u64
}

trials! {
    traffic: mixed_calls sizes backpressure priorities nested_calls deadline_layer;
    limits: connection_places server_places limit_layer connections memory;
    outages: silence lost_connection quiet_connection long_outage;
    handlers: conversation producers inheritance options;
    rights: permissions own_calls roles;
    ending: shutdown restart revocation close aged_connections;
    connecting: locked_door absent_server idle_connection small_pool states;
    retries: repetitions replay hedging budget;
    oneway: order stalled_peer undelivered;
    groups: sick_member unready_member membership impatient_member;
    dual: migration failover flapping;
}
