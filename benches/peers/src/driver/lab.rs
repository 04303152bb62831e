//! Simulated networks, which exist in namespaces of their own.

use std::{env, process};

use blixard_bench::lab::{
    self,
    wire::{Link, Wire},
};

use crate::Outcome;

/// Continues in a network lab.
///
/// Outside a lab, this function runs the same command line in a new lab, and exits with its status.
/// It returns in that second process.
pub(crate) fn enter() -> Outcome<()> {
    if lab::open() {
        return Ok(());
    }
    let status = lab::again()?.args(env::args_os().skip(1)).status()?;
    process::exit(status.code().unwrap_or(1))
}

/// Continues in a lab with the link of [`Net::LINK`](crate::net::Net::LINK).
///
/// The link has a round trip of 20 ms, and loses one percent of the packets in each direction.
pub(crate) fn enter_with_link() -> Outcome<()> {
    enter()?;
    Wire::looped(Link {
        loss_percent: 1,
        ..Link::of_millis(20)
    })?;
    Ok(())
}

/// Returns the reason why this machine cannot create a lab, or `None` if it can.
pub(crate) fn missing() -> Option<String> {
    lab::again().err().map(|error| error.to_string())
}
