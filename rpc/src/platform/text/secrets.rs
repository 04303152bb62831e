//! Removes passwords, tokens and tickets from addresses that errors repeat.

/// Returns a target without the credentials, the query and the fragment of a URL, and without a ticket. The target may be malformed.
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
    let shown = match rest.get(start..end) {
        Some(address) => [scheme, user, address, query].concat(),
        // Either a password contains a `?`, or a token contains an `@`.
        None => [scheme, "..."].concat(),
    };
    // The secret is at the end of a ticket, which a line break or a typing mistake may have cut off.
    match start_of_ticket(&shown) {
        Some(at) => [&shown[..at], "..."].concat(),
        None => shown,
    }
}

/// Returns the position of the first word that is long enough for the secret of a ticket, and is not a public key.
fn start_of_ticket(text: &str) -> Option<usize> {
    let mut at = 0;
    for word in text.as_bytes().split(|byte| !byte.is_ascii_alphanumeric()) {
        if word.len() >= SECRET_CHARS && !word.iter().all(u8::is_ascii_hexdigit) {
            return Some(at);
        }
        at += word.len() + 1;
    }
    None
}

/// Length of 16 bytes in base32.
const SECRET_CHARS: usize = 26;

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
            ("endpointabcdefghijklmnopqrstuvwxyz\n234567", "..."),
            ("é: 'ndpointabcdefghijklmnopqrstuvwxyz!234567'", "é: '..."),
            (&"a1".repeat(32), &"a1".repeat(32)),
        ] {
            assert_eq!(without_secrets(url), expected);
        }
    }
}
