//! [`Proxy`]: the HTTP proxy that the environment names for a host.

use std::{env, fmt, net::IpAddr};

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// An HTTP proxy. `Display` does not show its password.
pub(crate) struct Proxy {
    /// URL with the user and the password.
    #[cfg_attr(not(feature = "iroh"), allow(dead_code, reason = "iroh takes the URL"))]
    pub(crate) url: String,
    pub(crate) intercept: Intercept,
    variable: &'static str,
}

impl Proxy {
    /// Returns the proxy for a host, which has brackets if it is an IPv6 address. A port may follow the host.
    ///
    /// All connections are tunnels. Those without TLS therefore also follow `HTTPS_PROXY`, as in
    /// other gRPC libraries.
    ///
    /// # Errors
    /// Fails if the variable that applies is not the URL of an HTTP proxy.
    pub(crate) fn of(host: &str, is_tls: bool) -> Result<Option<Self>, String> {
        Self::find(host, is_tls, |name| env::var(name).ok())
    }

    fn find(
        host: &str,
        is_tls: bool,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, String> {
        let first = |names: &[&'static str]| {
            names.iter().find_map(|name| {
                let value = variable(name)?.trim().to_owned();
                (!value.is_empty()).then_some((*name, value))
            })
        };
        let target: Uri = format!("https://{host}").parse().unwrap_or_default();
        let host = target.host().unwrap_or(host);
        let port = target.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        // In a CGI program, a request header sets `HTTP_PROXY`.
        let names = ["HTTP_PROXY", "http_proxy", "HTTPS_PROXY", "https_proxy"];
        let skipped = if is_tls {
            2
        } else {
            usize::from(variable("REQUEST_METHOD").is_some())
        };
        let (Some((name, value)), false) = (first(&names[skipped..]), is_loopback(host)) else {
            return Ok(None);
        };
        let (_, exceptions) = first(&["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let exceptions = exceptions_at(&exceptions, port);
        #[allow(deprecated, reason = "hyper-util 0.1.21 lacks `build_lossy`")]
        let intercept = |url: &str| {
            let matcher = Matcher::builder().all(url).no(exceptions.as_str());
            matcher.build().intercept(&target)
        };
        // The matcher ignores an invalid URL, so a valid one tests the exceptions.
        if exceptions.split(',').any(|it| it.trim() == "*") || intercept("http://proxy").is_none() {
            return Ok(None);
        }
        let url = with_encoded_credentials(&value);
        let is_valid = |it: &Intercept| {
            let uri = it.uri();
            let port = uri
                .authority()
                .zip(uri.host())
                .map(|(all, host)| all.as_str().len() > host.len());
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(|it| !it.is_empty())
                && port == Some(uri.port().is_some())
        };
        match intercept(&url).filter(is_valid) {
            Some(intercept) => Ok(Some(Self {
                url,
                intercept,
                variable: name,
            })),
            // The value may contain a password.
            None => Err(format!(
                "{name} is not the URL of an HTTP proxy, such as http://proxy.example.org:3128; \
                 correct it, or add {host} to NO_PROXY"
            )),
        }
    }

    /// Explains the status with which the proxy has refused a tunnel.
    pub(crate) fn refusal(&self, status: u16) -> String {
        let advice = match status {
            401 | 407 => "put the right user and password into its URL",
            403 | 405 => "it may not permit this host or port; see also NO_PROXY",
            _ => "it may not reach the host; see also NO_PROXY",
        };
        format!("{self} answers with the status {status}; {advice}")
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self
            .intercept
            .uri()
            .authority()
            .map_or("", |it| it.as_str());
        write!(f, "the proxy {address} in {}", self.variable)
    }
}

/// Completes the URL of a proxy, and percent-encodes all text before its last `@`.
///
/// Parsers end the credentials at a `/`, `?`, `#` or `@` in a password, and take a part of them for the address.
fn with_encoded_credentials(value: &str) -> String {
    let (scheme, rest) = value
        .split_once("://")
        .filter(|(scheme, _)| scheme.bytes().all(|it| it.is_ascii_alphanumeric()))
        .unwrap_or(("http", value));
    let Some((credentials, address)) = rest.rsplit_once('@') else {
        return format!("{scheme}://{rest}");
    };
    let encode = |byte: u8| match byte {
        // The credentials may be encoded already.
        b'%' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let parts = credentials.splitn(2, ':');
    let parts: Vec<String> = parts.map(|it| it.bytes().map(encode).collect()).collect();
    format!("{scheme}://{}@{address}", parts.join(":"))
}

/// Returns the entries of `NO_PROXY` that apply to a port. The matcher would ignore `host:port`, `*.domain` and `[address]`.
fn exceptions_at(list: &str, port: u16) -> String {
    let port = format!(":{port}");
    let entries = list.split([',', ' ']).map(|entry| {
        // The last group of an IPv6 address looks like a port.
        let host = entry
            .strip_suffix(&port)
            .filter(|it| it.ends_with(']') || !it.contains(':'));
        host.unwrap_or(entry)
            .trim_start_matches("*.")
            .trim_matches(['[', ']'])
    });
    Vec::from_iter(entries).join(",")
}

fn is_loopback(host: &str) -> bool {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => name == "localhost" || name.ends_with(".localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(variables: &str, host: &str, is_tls: bool) -> String {
        let variable = |name: &str| {
            let mut all = variables.split(' ').filter_map(|it| it.split_once('='));
            all.find(|it| it.0 == name).map(|it| it.1.to_owned())
        };
        match Proxy::find(host, is_tls, variable) {
            Ok(proxy) => proxy.map_or_else(|| "direct".to_owned(), |it| it.to_string()),
            Err(error) => error,
        }
    }

    #[test]
    fn credentials_may_contain_an_at_sign() {
        let variable = |name: &str| (name == "HTTPS_PROXY").then(|| "u@a:b@c@p:1".to_owned());
        let proxy = Proxy::find("a.example", true, variable).unwrap().unwrap();
        assert_eq!(proxy.to_string(), "the proxy p:1 in HTTPS_PROXY");
        assert_eq!(proxy.intercept.basic_auth().unwrap(), "Basic dUBhOmJAYw==");
    }

    #[test]
    fn the_usual_variables_apply() {
        for (variables, host, is_tls, expected) in [
            ("", "a.example", true, "direct"),
            (
                "HTTPS_PROXY= https_proxy=p:1",
                "a.example",
                true,
                "p:1 in https_proxy",
            ),
            (
                "HTTPS_PROXY=http://u:secret@p:1/",
                "192.0.2.1",
                false,
                "p:1 in HTTPS_PROXY",
            ),
            (
                "http_proxy=p:2 HTTPS_PROXY=p:1",
                "a.example",
                false,
                "p:2 in http_proxy",
            ),
            ("http_proxy=p:2", "a.example", true, "direct"),
            (
                "HTTP_PROXY=p:2 REQUEST_METHOD=GET",
                "a.example",
                false,
                "direct",
            ),
            ("HTTPS_PROXY=p:1", "LocalHost.", true, "direct"),
            ("HTTPS_PROXY=p:1", "127.0.0.2", true, "direct"),
            ("HTTPS_PROXY=p:1", "[::1]", true, "direct"),
            (
                "HTTPS_PROXY=p:1 NO_PROXY=b.test,.example",
                "a.example",
                true,
                "direct",
            ),
            (
                "HTTPS_PROXY=p:1 no_proxy=192.0.2.0/24",
                "192.0.2.1",
                true,
                "direct",
            ),
            ("HTTPS_PROXY=p:1 NO_PROXY=*", "192.0.2.1", true, "direct"),
            ("HTTPS_PROXY=p:1 NO_PROXY=ample", "example", true, "p:1"),
            ("HTTPS_PROXY=socks5://p:1 NO_PROXY=a", "a", true, "direct"),
            (
                "HTTPS_PROXY=socks5://u:secret@p:1",
                "a",
                true,
                "not the URL",
            ),
            ("HTTPS_PROXY=http://p:99999", "a", true, "not the URL"),
            ("HTTPS_PROXY=http://", "a", true, "not the URL"),
        ] {
            let found = find(variables, host, is_tls);
            assert!(
                found.contains(expected) && !found.contains("secret"),
                "{variables}: {found}"
            );
        }
    }

    #[test]
    fn a_password_may_contain_any_character() {
        let marks = (' '..='~').map(|it| format!("12{it}xy"));
        for password in marks.chain(["a://b", "ü", "::::::::::"].map(String::from)) {
            for scheme in ["", "http://"] {
                let variable = |name: &str| {
                    (name == "HTTPS_PROXY").then(|| format!("{scheme}u:{password}@p:1/"))
                };
                let proxy = Proxy::find("a.example", true, variable).unwrap().unwrap();
                assert_eq!(proxy.to_string(), "the proxy p:1 in HTTPS_PROXY");
                let sent = data_encoding::BASE64.encode(format!("u:{password}").as_bytes());
                assert_eq!(
                    *proxy.intercept.basic_auth().unwrap(),
                    format!("Basic {sent}")
                );
            }
        }
        assert_eq!(with_encoded_credentials("u:%2F/@p"), "http://u:%2F%2F@p");
    }

    #[test]
    fn exceptions_may_have_ports_wildcards_and_brackets() {
        for (exception, host, is_direct) in [
            ("a.example:5", "a.example:5", true),
            ("a.example:5", "a.example:55", false),
            ("a.example:443", "a.example", true),
            ("*.example", "a.example:5", true),
            ("[2001:db8::1]:5", "[2001:db8::1]:5", true),
            ("[2001:db8::1]:6", "[2001:db8::1]:5", false),
            ("2001:db8::1:5", "[2001:db8::1]:5", false),
            ("", "localhost:5", true),
        ] {
            let found = find(&format!("HTTPS_PROXY=p:1 NO_PROXY={exception}"), host, true);
            assert_eq!(found == "direct", is_direct, "{exception} {host}");
        }
    }
}
