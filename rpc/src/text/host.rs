//! Recognises host names that no owner of a domain controls.

/// Returns whether the host of a URL is an IP address or `localhost`. The owner of any other name can let it point to this machine.
pub(crate) fn is_address(host: &str) -> bool {
    host == "localhost"
        || host
            .trim_matches(['[', ']'])
            .parse::<std::net::IpAddr>()
            .is_ok()
}
