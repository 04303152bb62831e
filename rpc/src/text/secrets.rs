//! Removes passwords and tokens from addresses that errors repeat.

/// Returns a URL without its credentials, its query and its fragment. The URL may be malformed.
///
/// Shared with the command line, and not part of the stable API.
#[doc(hidden)]
#[must_use]
pub fn without_secrets(url: &str) -> String {
    let scheme = url
        .find("://")
        .filter(|at| !url[..*at].contains([':', '@', '?', '#']));
    let (scheme, rest) = url.split_at(scheme.map_or(0, |at| at + 3));
    let (start, user) = rest.rfind('@').map_or((0, ""), |at| (at, "..."));
    let (end, query) = rest
        .find(['?', '#'])
        .map_or((rest.len(), ""), |at| (at + 1, "..."));
    match rest.get(start..end) {
        Some(address) => [scheme, user, address, query].concat(),
        // Either a password contains a `?`, or a token contains an `@`.
        None => [scheme, "..."].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_address_remains() {
        for (url, expected) in [
            ("http://host:1/path", "http://host:1/path"),
            ("http://u:a/b@c d@host", "http://...@host"),
            ("u:a://b@host", "...@host"),
            ("https://host/?token=a", "https://host/?..."),
            ("https://host/?token=a@b", "https://..."),
            ("https://u:a#b@host", "https://..."),
        ] {
            assert_eq!(without_secrets(url), expected);
        }
    }
}
