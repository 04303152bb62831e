//! Network namespace with a simulated link: a round trip of 20 ms, and a loss of one percent. It needs `unshare` and `/dev/net/tun`.

use std::{
    env, fs,
    net::IpAddr,
    process::{Command, ExitStatus},
};

use blixard_bench::tun_link::{self, TunLink};

use crate::{Outcome, net::Net};

impl Net {
    /// Addresses on the link.
    pub(crate) const LINK: Self = Self {
        own: IpAddr::V4(tun_link::NEAR),
        seen: IpAddr::V4(tun_link::FAR),
    };
}

/// Runs this program with `args` in a new network namespace with a link.
pub(crate) fn run(args: &[&str]) -> Outcome<()> {
    check(in_namespace(args)?.status()?)
}

/// Returns the reason why this machine cannot create a link, or `None` if it can.
pub(crate) fn missing() -> Option<String> {
    let output = in_namespace(&[]).and_then(|mut command| Ok(command.output()?));
    match output {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Some(format!("unshare: {error}")),
    }
}

fn in_namespace(args: &[&str]) -> Outcome<Command> {
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--net", "--"])
        .arg(env::current_exe()?)
        .arg("carry")
        .args(args);
    Ok(command)
}

/// Argument of this program when it runs in the namespace of a link.
pub(crate) const CARRIED: &str = "--carried";

/// Creates the link in the current namespace, and then runs this program with `args`, unless they are empty.
pub(crate) fn carry(args: &[&str]) -> Outcome<()> {
    let (link, _) = TunLink::create()?;
    link.start(LOSS_PERCENT);
    if args.is_empty() {
        return Ok(());
    }
    let mut command = Command::new(env::current_exe()?);
    check(command.args(args).arg(CARRIED).status()?)
}

/// Returns the congestion control of TCP.
pub(crate) fn tcp() -> Outcome<String> {
    Ok(fs::read_to_string(tun_link::CONGESTION_CONTROL)?
        .trim()
        .to_owned())
}

fn check(status: ExitStatus) -> Outcome<()> {
    if status.success() {
        Ok(())
    } else {
        Err(format!("the benchmark failed on the link: {status}").into())
    }
}

/// Share of packets that are dropped in each direction, in percent.
const LOSS_PERCENT: u64 = 1;
