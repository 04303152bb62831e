//! The queues and lanes that schedule messages, without a network.

mod queue;
mod simulation;
