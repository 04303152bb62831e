//! Network namespace with a simulated link between all members: a round trip of 20 ms, with losses or limited bandwidth.

use std::{net::IpAddr, time::Duration};

use blixard_bench::lab::{
    self,
    wire::{self, Wire},
};

use crate::Outcome;

/// Address at which all members listen.
pub(crate) const NEAR: IpAddr = IpAddr::V4(wire::NEAR);
/// Address at which the members reach each other.
pub(crate) const FAR: IpAddr = IpAddr::V4(wire::FAR);

/// Properties of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// All traffic together is limited to 100 Mbit/s. Packets that would be queued for more than 10 ms are dropped.
    Narrow,
    /// One percent of the packets is dropped.
    Lossy,
}

impl Link {
    pub(crate) const ALL: [Self; 2] = [Self::Narrow, Self::Lossy];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Narrow => "narrow",
            Self::Lossy => "lossy",
        }
    }
}

/// First argument of this program when it runs in the namespace of a link.
pub(crate) const CARRIED: &str = "carried";

/// Runs this program with `args` in a new network namespace.
pub(crate) fn run(link: Link, args: &[String]) -> Outcome<()> {
    let status = lab::again()?
        .args([CARRIED, link.name()])
        .args(args)
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the benchmark failed in its network namespace: {status}").into())
    }
}

/// Creates the link in the current network namespace. The link exists until the process ends.
pub(crate) fn make(link: Link) -> Outcome<()> {
    if !lab::open() {
        return Err(format!("`{CARRIED}` is an internal command").into());
    }
    Wire::looped(wire::Link {
        loss_percent: u64::from(link == Link::Lossy),
        bottleneck: (link == Link::Narrow).then_some((100, Duration::from_millis(10))),
        ..wire::Link::of_millis(20)
    })?;
    Ok(())
}
