//! Recognises requests that a web page may have sent through DNS rebinding.
//!
//! The owner of a web site can point its name at the address of a server. The browser of a visitor then lets the site's scripts read
//! the responses of that server. These requests have the site's name in `Host`.

/// Returns whether the host of a URL is an IP address or `localhost`. The owner of any other name can let it point to this machine.
pub(crate) fn is_address(host: &str) -> bool {
    host.trim_end_matches('.').eq_ignore_ascii_case("localhost")
        || host
            .trim_matches(['[', ']'])
            .parse::<std::net::IpAddr>()
            .is_ok()
}

/// Returns whether a request for metrics or for a status page must be refused. `is_listed` accepts further names of the server.
#[cfg(feature = "monitor")]
pub fn is_from_foreign_page(
    path: &str,
    headers: &http::HeaderMap,
    is_listed: impl Fn(&str) -> bool,
) -> bool {
    use http::{header, uri::Authority};

    // Prometheus reaches servers under any name. Scripts can change the user agent in some
    // browsers, so the list of languages, which browsers add to requests, counts as well.
    let is_browser = headers.contains_key(header::ACCEPT_LANGUAGE)
        || headers
            .get(header::USER_AGENT)
            .is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
    let is_own =
        |it: Authority| is_address(it.host()) || is_listed(it.host().trim_end_matches('.'));
    // A request without the header does not come from a browser.
    let mut hosts = headers.get_all(header::HOST).iter();
    (is_browser || path != "/metrics")
        && !hosts.all(|it| Authority::try_from(it.as_bytes()).is_ok_and(is_own))
}
