//! Validation of requests, independent of the hypervisor.
//!
//! Error messages name the kind of the invalid value but do not repeat the value, which may be a megabyte long.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use blixard_rpc::{Result, Status};

use super::{
    hardware::{Hardware, Network},
    health::{HealthCheck, Probe, RecoveryPolicy},
    machine::{ResetPolicy, VmSpec},
};

/// Maximum length of the name of a machine or a health check, in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 63;
/// Maximum number of disks of a machine.
pub(crate) const MAX_DISKS: usize = 8;
/// Maximum number of forwarded ports of a machine.
pub(crate) const MAX_PORTS: usize = 32;
/// Maximum length of the command line of a kernel, in bytes.
pub(crate) const MAX_COMMAND_LINE_BYTES: usize = 2048;
/// Maximum number of health checks of a machine.
pub(crate) const MAX_HEALTH_CHECKS: usize = 16;
/// Maximum length of a text in a health check, in bytes.
pub(crate) const MAX_PROBE_BYTES: usize = 512;

/// Checks the name of a machine, a health check or a snapshot. `what` is the kind of the named item.
pub(crate) fn name(what: &str, name: &str) -> Result<()> {
    let inner = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'-';
    let bytes = name.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    if bytes.len() <= MAX_NAME_BYTES
        && bytes.iter().all(inner)
        && ends.iter().all(|end| end.is_some_and(|byte| *byte != b'-'))
    {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the name of a {what} is 1 to {MAX_NAME_BYTES} of a-z, 0-9 and -, and begins and ends with a letter or digit"
    )))
}

pub(crate) fn spec(spec: &VmSpec) -> Result<()> {
    if spec.disks.len() > MAX_DISKS {
        return Err(Status::invalid_argument(format!(
            "a machine has at most {MAX_DISKS} disks, and not {}",
            spec.disks.len()
        )));
    }
    let ports: BTreeSet<u16> = spec.ports.iter().map(|port| port.node_port).collect();
    let zero = spec
        .ports
        .iter()
        .any(|port| port.node_port == 0 || port.guest_port == 0);
    if spec.ports.len() > MAX_PORTS || ports.len() < spec.ports.len() || zero {
        return Err(Status::invalid_argument(format!(
            "a machine has at most {MAX_PORTS} forwarded ports: none may be 0, and each port of the node can be used only once"
        )));
    }
    if let Some(kernel) = &spec.kernel {
        let line = &kernel.command_line;
        if line.len() > MAX_COMMAND_LINE_BYTES || line.bytes().any(|byte| byte.is_ascii_control()) {
            return Err(Status::invalid_argument(format!(
                "a command line has at most {MAX_COMMAND_LINE_BYTES} bytes, and no control characters"
            )));
        }
    }
    match spec.on_reset {
        ResetPolicy::Other(number) => Err(Status::invalid_argument(format!(
            "this node does not know the reset policy {number}: it may run an older version"
        ))),
        _ => Ok(()),
    }
}

pub(crate) fn hardware(hardware: &Hardware) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_+".contains(&byte);
    for text in [&hardware.machine_type, &hardware.cpu_model] {
        if text.len() > MAX_MODEL_BYTES || !text.bytes().all(is_allowed) {
            return Err(Status::invalid_argument(format!(
                "a machine type or a processor model has at most {MAX_MODEL_BYTES} letters, digits and .-_+, such as pc-q35-7.2 or x86-64-v3"
            )));
        }
    }
    let bridge = &hardware.bridge;
    if bridge.len() > MAX_BRIDGE_BYTES
        || !bridge.bytes().all(is_allowed)
        || bridge.is_empty() == (hardware.network == Network::Bridge)
    {
        return Err(Status::invalid_argument(format!(
            "a machine names a bridge exactly if its network is a bridge; the name has at most {MAX_BRIDGE_BYTES} letters, digits and .-_+"
        )));
    }
    let is_mac = |text: &str| {
        text.len() == 17
            && text
                .split(':')
                .all(|it| it.len() == 2 && it.bytes().all(|it| it.is_ascii_hexdigit()))
    };
    if !hardware.mac_address.is_empty() && !is_mac(&hardware.mac_address) {
        return Err(Status::invalid_argument("the MAC address is invalid"));
    }
    let addresses = &hardware.port_addresses;
    if addresses.len() > MAX_PORTS || addresses.values().any(|it| it.parse::<Ipv4Addr>().is_err()) {
        return Err(Status::invalid_argument(format!(
            "each of the at most {MAX_PORTS} forwarded ports listens on an IPv4 address"
        )));
    }
    match hardware.network {
        Network::Other(number) => Err(Status::invalid_argument(format!(
            "this node does not know the network {number}: it may run an older version"
        ))),
        _ => Ok(()),
    }
}

pub(crate) fn health_check(check: &HealthCheck) -> Result<()> {
    name("health check", &check.name)?;
    for time in [check.interval, check.timeout] {
        if !time.is_zero() && time < LEAST_TIME || time > MAX_TIME {
            return Err(Status::invalid_argument(format!(
                "an interval or time-out is {LEAST_TIME:?} to {MAX_TIME:?}, or zero for the default"
            )));
        }
    }
    let texts = match &check.probe {
        Probe::Http { address, path } => {
            self::address(address)?;
            if !path.is_empty() && !path.starts_with('/')
                || !path.bytes().all(|byte| byte.is_ascii_graphic())
            {
                return Err(Status::invalid_argument(
                    "the path of a health check begins with /, and has no spaces",
                ));
            }
            [address, path]
        }
        Probe::Tcp { address } => {
            self::address(address)?;
            [address, address]
        }
        Probe::Console { send, pattern } => {
            if pattern.is_empty() {
                return Err(Status::invalid_argument(
                    "a health check of the console needs a pattern",
                ));
            }
            [send, pattern]
        }
        Probe::Process => return Ok(()),
        Probe::Guest { program, arguments } => {
            let words = || arguments.iter().chain([program]);
            if !program.starts_with('/')
                || arguments.len() > MAX_ARGUMENTS
                || words().any(|word| word.contains('\0'))
                || words().map(String::len).sum::<usize>() > MAX_PROBE_BYTES
            {
                return Err(Status::invalid_argument(format!(
                    "a command in a guest is the path of a program, from / on, and at most {MAX_ARGUMENTS} arguments, of {MAX_PROBE_BYTES} bytes together and without NUL"
                )));
            }
            return Ok(());
        }
        Probe::Unknown => {
            return Err(Status::invalid_argument(
                "this node does not know the probe of the health check: it may run an older version",
            ));
        }
    };
    if texts.iter().any(|text| text.len() > MAX_PROBE_BYTES) {
        return Err(Status::invalid_argument(format!(
            "a text in a health check has at most {MAX_PROBE_BYTES} bytes"
        )));
    }
    Ok(())
}

/// Checks that an address is an IP address with a port. Host names are rejected, because resolving them may take long and blocks a thread
/// that other work needs.
fn address(address: &str) -> Result<()> {
    match address.parse::<SocketAddr>() {
        Ok(address) if address.port() > 0 => Ok(()),
        _ => Err(Status::invalid_argument(
            "the address of a health check is an IP address and a port, such as 127.0.0.1:8080",
        )),
    }
}

/// Checks that a probe connects only to a forwarded port of its machine, or to one of the `exceptions`.
pub(crate) fn reach(
    probe: &Probe,
    listeners: &[SocketAddr],
    exceptions: &[SocketAddr],
) -> Result<()> {
    let (Probe::Http { address, .. } | Probe::Tcp { address }) = probe else {
        return Ok(());
    };
    let is_allowed = |address: SocketAddr| {
        // On other addresses, the port may belong to another service.
        let is_own = listeners.iter().any(|it| {
            let ip = if it.ip().is_unspecified() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                it.ip()
            };
            (ip, it.port()) == (address.ip().to_canonical(), address.port())
        });
        is_own || exceptions.contains(&address)
    };
    if address.parse().is_ok_and(is_allowed) {
        return Ok(());
    }
    Err(Status::failed_precondition(
        "a health check reaches only the forwarded ports of its machine, at 127.0.0.1 or their chosen address: forward the port, or add the address to HostConfig::health_check_addresses (in the file of a node, vm.health_check_addresses)",
    ))
}

pub(crate) fn recovery(policy: &RecoveryPolicy) -> Result<()> {
    if policy.attempts == 0 {
        return Err(Status::invalid_argument(
            "a recovery policy needs at least one attempt: to disable recovery, leave the policy out",
        ));
    }
    for time in [policy.delay, policy.max_delay, policy.well_after] {
        if time > MAX_TIME {
            return Err(Status::invalid_argument(format!(
                "a duration in a recovery policy is at most {MAX_TIME:?}"
            )));
        }
    }
    Ok(())
}

const MAX_ARGUMENTS: usize = 16;
/// Maximum length of the name of an interface in Linux.
const MAX_BRIDGE_BYTES: usize = 15;
const MAX_MODEL_BYTES: usize = 64;
const LEAST_TIME: Duration = Duration::from_millis(10);
const MAX_TIME: Duration = Duration::from_secs(24 * 60 * 60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_reach_the_ports_of_their_machine_and_the_exceptions() {
        let ports = ["127.0.0.1:8080", "0.0.0.0:8443"].map(|it| it.parse().unwrap());
        let exceptions = ["192.0.2.7:80".parse().unwrap()];
        for (address, is_allowed) in [
            ("127.0.0.1:8080", true),
            ("127.0.0.1:8443", true),
            ("[::ffff:127.0.0.1]:8080", true),
            ("192.0.2.7:80", true),
            // A port of the guest, and ports of other services.
            ("127.0.0.1:80", false),
            ("127.0.0.1:22", false),
            ("127.0.0.2:8080", false),
            ("[::1]:8080", false),
            ("0.0.0.0:8080", false),
            ("192.0.2.7:8080", false),
            ("192.0.2.8:80", false),
            // Only a check that an older version has stored can contain a name.
            ("localhost:8080", false),
        ] {
            let address = address.to_owned();
            let http = Probe::Http {
                address: address.clone(),
                path: String::new(),
            };
            for probe in [http, Probe::Tcp { address }] {
                let checked = reach(&probe, &ports, &exceptions);
                assert_eq!(checked.is_ok(), is_allowed, "{probe:?}");
            }
        }
        reach(&Probe::Process, &[], &[]).unwrap();
    }
}
