//! Runs a workload over a simulated link: a round trip of 20 ms, and a loss of one percent in each direction.

use std::net::IpAddr;

use blixard_bench::lab::{
    self,
    wire::{self, Link, Wire},
};

use crate::{Outcome, net::Net};

impl Net {
    /// Addresses on the link.
    pub(crate) const LINK: Self = Self {
        own: IpAddr::V4(wire::NEAR),
        seen: IpAddr::V4(wire::FAR),
    };
}

/// Runs this program with `args` in a new lab.
pub(crate) fn run(args: &[&str]) -> Outcome<()> {
    let status = lab::again()?.args(args).status()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the benchmark failed on the link: {status}").into())
    }
}

/// Returns the reason why this machine cannot create a link, or `None` if it can.
pub(crate) fn missing() -> Option<String> {
    lab::again().err().map(|error| error.to_string())
}

/// Creates the link if this process is in a lab, and returns whether it is.
pub(crate) fn open() -> Outcome<bool> {
    let is_inside = lab::open();
    if is_inside {
        Wire::looped(Link {
            loss_percent: 1,
            ..Link::of_millis(20)
        })?;
    }
    Ok(is_inside)
}
