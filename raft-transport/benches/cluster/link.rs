//! Network namespace with a simulated link between all members: a round trip of 20 ms, with losses or limited bandwidth.
//!
//! It needs `unshare`, `tc` and `/dev/net/tun`. The kernel's `tbf` limits the bandwidth.

use std::{env, net::IpAddr, process::Command};

use blixard_bench::tun_link::{self, TunLink};

use crate::Outcome;

/// Address at which all members listen.
pub(crate) const NEAR: IpAddr = IpAddr::V4(tun_link::NEAR);
/// Address at which the members reach each other.
pub(crate) const FAR: IpAddr = IpAddr::V4(tun_link::FAR);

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

    const fn loss_percent(self) -> u64 {
        match self {
            Self::Narrow => 0,
            Self::Lossy => 1,
        }
    }
}

/// First argument of this program when it runs in the namespace of a link.
pub(crate) const CARRIED: &str = "carried";

/// Runs this program with `args` in a new network namespace.
pub(crate) fn run(link: Link, args: &[String]) -> Outcome<()> {
    let status = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net", "--"])
        .arg(env::current_exe()?)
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
    let (tun, device) = TunLink::create()?;
    if link == Link::Narrow {
        let shape = "root tbf rate 100mbit burst 32kb latency 10ms";
        let status = Command::new("tc")
            .env(
                "PATH",
                format!("{}:/usr/sbin:/sbin", env::var("PATH").unwrap_or_default()),
            )
            .args(["qdisc", "replace", "dev", &device])
            .args(shape.split(' '))
            .status()?;
        if !status.success() {
            return Err(format!("tc qdisc: {status}").into());
        }
    }
    tun.start(link.loss_percent());
    Ok(())
}
