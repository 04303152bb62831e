//! [`Origins`]: decides which web pages may use a server from a browser (CORS).

use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS,
        ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS,
        ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, CONTENT_TYPE, COOKIE, ORIGIN, VARY,
    },
};

/// Origins of the web pages that may call a server from a browser, such as `https://app.example.org`.
///
/// List the server's own origin too, for example if a proxy serves both the pages and the server. Browsers send the origin with every call.
/// The host name of a request does not prove the origin, since the owner of any domain can let it point to this server.
///
/// # Cookies
///
/// Browsers send cookies and client certificates to another origin only if the page requests it (`withCredentials`, or `fetch` with
/// `credentials: "include"`) and the server allows it. Pages of [listed](Self::only) origins may send them. With [`any`](Self::any), no
/// page may, because every page could then act on behalf of its visitors. Handlers find the cookies in the metadata `cookie`. Cookies for
/// another site need `SameSite=None; Secure`.
#[derive(Clone, Debug)]
pub struct Origins(Allowed);

#[derive(Clone, Debug)]
enum Allowed {
    Any,
    Only(Vec<String>),
}

impl Origins {
    #[cfg(feature = "grpc-connect")]
    pub(crate) const NONE: Self = Self(Allowed::Only(Vec::new()));

    /// Allows all pages, without cookies. Use this only for public services: any page can then call every service that the visitor's
    /// browser can reach.
    #[must_use]
    pub const fn any() -> Self {
        Self(Allowed::Any)
    }

    /// Allows pages of the given origins, with cookies. An origin consists of a scheme, a host, and a port if it is not the default port.
    /// It has no path.
    pub fn only<O: Into<String>>(origins: impl IntoIterator<Item = O>) -> Self {
        let normalize = |origin: String| {
            let origin = origin.trim_end_matches('/').to_ascii_lowercase();
            // Browsers leave the default port out.
            let port = if origin.starts_with("https:") {
                ":443"
            } else {
                ":80"
            };
            origin.strip_suffix(port).unwrap_or(&origin).to_owned()
        };
        let origins = origins.into_iter().map(Into::into);
        Self(Allowed::Only(origins.map(normalize).collect()))
    }

    /// Checks the origin of a request, and joins its cookies. Returns `None` if the page may not call the server.
    pub(crate) fn admit(&self, block: &mut HeaderMap) -> Option<Page> {
        join_cookies(block);
        Some(Page(match block.get(ORIGIN) {
            Some(origin) => Some(self.grant(origin.clone())?),
            // Browsers send an origin with every POST request. `allows_get` checks the others.
            None => None,
        }))
    }

    /// Returns whether an admitted request may call a method with GET.
    ///
    /// Browsers send no origin to the host of the page, and its owner can let that name point to this server. So the host must be an
    /// address, `localhost` or part of a listed origin, unless a certificate proves it.
    #[cfg(feature = "grpc-connect")]
    pub(crate) fn allows_get(&self, request: &http::request::Parts, has_tls: bool) -> bool {
        let is_cross_site = || fetched(&request.headers, "sec-fetch-site", "cross-site");
        matches!(self.0, Allowed::Any)
            || request.headers.contains_key(ORIGIN)
            || !is_cross_site() && (has_tls || self.knows_host(&request.uri, &request.headers))
    }

    #[cfg(feature = "grpc-connect")]
    fn knows_host(&self, uri: &http::Uri, block: &HeaderMap) -> bool {
        // Browsers always name a host.
        let (Allowed::Only(origins), Some(host)) = (&self.0, host(uri, block)) else {
            return true;
        };
        http::uri::Authority::try_from(host).is_ok_and(|target| {
            let mut listed = origins.iter().filter_map(|origin| origin.split_once("://"));
            crate::platform::text::is_address(target.host())
                || listed.any(|(_, name)| target == *name)
        })
    }

    /// Tells who has made a browser send a request. With TLS, the certificate proves the host name.
    #[cfg(feature = "grpc-connect")]
    pub(crate) fn sender<B>(&self, request: &http::Request<B>, has_tls: bool) -> Sender {
        let (uri, block) = (request.uri(), request.headers());
        let scheme = if has_tls { "https://" } else { "http://" };
        let is_own = |it: &HeaderValue| {
            it.as_bytes()
                .strip_prefix(scheme.as_bytes())
                .is_some_and(|it| Some(it) == host(uri, block))
        };
        match block.get(ORIGIN) {
            _ if !has_tls && !self.knows_host(uri, block) => Sender::UnknownHost,
            // A page without a referrer posts its forms with the origin `null`.
            Some(origin) if is_own(origin) || fetched(block, "sec-fetch-site", "same-origin") => {
                Sender::OwnPage
            }
            // Only listed pages may act with the cookies of their visitors.
            Some(origin) if self.grant(origin.clone()).is_some_and(|it| it.credentials) => {
                Sender::Allowed
            }
            Some(_) => Sender::OtherPage,
            // Other sites may link to a page, but not embed a part of it.
            None if fetched(block, "sec-fetch-site", "cross-site")
                && !fetched(block, "sec-fetch-dest", "document") =>
            {
                Sender::OtherPage
            }
            None => Sender::Allowed,
        }
    }

    /// Returns the permissions of pages of this origin, or `None` if they may not call the server.
    fn grant(&self, origin: HeaderValue) -> Option<Grant> {
        let credentials = match &self.0 {
            Allowed::Any => false,
            Allowed::Only(origins) => {
                let listed = |allowed: &String| allowed.as_bytes() == origin.as_bytes();
                if !origins.iter().any(listed) {
                    return None;
                }
                // Any page can have the origin `null`, by using a sandboxed frame.
                origin != "null"
            }
        };
        Some(Grant {
            origin,
            credentials,
        })
    }
}

/// The page behind a request to a server with routes.
#[cfg(feature = "grpc-connect")]
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Sender {
    OwnPage,
    /// A listed page, a link, or a program that is no browser.
    Allowed,
    OtherPage,
    UnknownHost,
}

#[cfg(feature = "grpc-connect")]
impl Sender {
    pub(crate) fn check(self) -> crate::Result<()> {
        Err(crate::Status::permission_denied(match self {
            Self::OwnPage | Self::Allowed => return Ok(()),
            Self::OtherPage => {
                "pages of other origins may not use this server, unless `GrpcServer::web` lists them"
            }
            Self::UnknownHost => {
                "the server does not know this host name: use its IP address or TLS, or list the origin in `GrpcServer::web`"
            }
        }))
    }
}

#[cfg(feature = "grpc-connect")]
fn host<'a>(uri: &'a http::Uri, block: &'a HeaderMap) -> Option<&'a [u8]> {
    let authority = uri.authority().map(|it| it.as_str().as_bytes());
    authority.or_else(|| block.get(http::header::HOST).map(HeaderValue::as_bytes))
}

/// Returns whether a browser has described its request with this value.
#[cfg(feature = "grpc-connect")]
fn fetched(block: &HeaderMap, name: &str, value: &str) -> bool {
    block.get(name).is_some_and(|it| it == value)
}

/// Origin of a call that was admitted. `None` if the caller is not a browser.
pub(crate) struct Page(Option<Grant>);

impl Page {
    /// Lets the page read a response with these headers.
    pub(crate) fn write(self, block: &mut HeaderMap) {
        if let Some(grant) = self.0 {
            let exposed = exposed(block);
            block.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
            grant.write(block);
        }
        // Appended, since a handler may have set other values as metadata.
        block.append(VARY, BY_ORIGIN);
    }
}

/// Permissions of a page.
#[derive(Debug)]
struct Grant {
    origin: HeaderValue,
    /// Whether calls may include cookies.
    credentials: bool,
}

impl Grant {
    fn write(self, block: &mut HeaderMap) {
        block.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.origin);
        if self.credentials {
            block.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
    }
}

/// Joins cookie headers, which browsers may split over HTTP/2 ([RFC 9113, section
/// 8.2.3](https://www.rfc-editor.org/rfc/rfc9113#section-8.2.3)).
pub(crate) fn join_cookies(block: &mut HeaderMap) {
    let cookies: Vec<_> = block.get_all(COOKIE).iter().collect();
    if cookies.len() < 2 {
        return;
    }
    let joined = cookies
        .iter()
        .map(|cookie| cookie.as_bytes())
        .collect::<Vec<_>>()
        .join(&b"; "[..]);
    if let Ok(joined) = HeaderValue::from_bytes(&joined) {
        block.insert(COOKIE, joined);
    }
}

/// Returns a response without a body, which depends on the origin of its request.
pub(crate) fn bare(status: StatusCode) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    response.headers_mut().insert(VARY, BY_ORIGIN);
    response
}

/// Responds to a preflight request, which browsers send before a page's first call.
pub(crate) fn preflight(
    origins: &Origins,
    origin: Option<HeaderValue>,
    asked: &HeaderMap,
) -> Response<()> {
    let Some(grant) = origin.and_then(|origin| origins.grant(origin)) else {
        return bare(StatusCode::FORBIDDEN);
    };
    let mut response = bare(StatusCode::NO_CONTENT);
    let block = response.headers_mut();
    grant.write(block);
    block.insert(
        ACCESS_CONTROL_ALLOW_METHODS,
        HeaderValue::from_static("POST"),
    );
    if let Some(names) = asked.get(ACCESS_CONTROL_REQUEST_HEADERS) {
        block.insert(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    block.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
    response
}

/// Returns the names of the headers that a page may read: the gRPC headers and all metadata.
fn exposed(block: &HeaderMap) -> HeaderValue {
    let own = [
        "grpc-status",
        "grpc-message",
        "grpc-status-details-bin",
        "grpc-encoding",
    ];
    let names = block
        .keys()
        .map(HeaderName::as_str)
        .filter(|name| !own.contains(name) && *name != CONTENT_TYPE);
    let text = own.into_iter().chain(names).collect::<Vec<_>>().join(",");
    HeaderValue::try_from(text).unwrap_or_else(|_| HeaderValue::from_static("grpc-status"))
}

/// Time in seconds for which browsers may cache the response to a preflight request.
const MAX_AGE: HeaderValue = HeaderValue::from_static("7200");

/// Value of the `Vary` header. It is part of every response, even if the request has no origin, so that caches do not return the response
/// to pages of other origins.
const BY_ORIGIN: HeaderValue = HeaderValue::from_static("Origin");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_origins_may_send_cookies() {
        let listed = Origins::only(["https://App.example.org/", "http://localhost:8080"]);
        let with_null = Origins::only(["null"]);
        for (origins, origin, credentials) in [
            (&listed, "https://app.example.org", Some(true)),
            (&listed, "http://localhost:8080", Some(true)),
            (&listed, "http://app.example.org", None),
            (&listed, "https://app.example.org.evil.example", None),
            (&listed, "http://localhost", None),
            (&listed, "null", None),
            (&with_null, "null", Some(false)),
            (&Origins::any(), "https://app.example.org", Some(false)),
            (&Origins::any(), "null", Some(false)),
        ] {
            let granted = origins.grant(HeaderValue::from_static(origin));
            let granted = granted.map(|grant| grant.credentials);
            assert_eq!(granted, credentials, "{origin} by {origins:?}");
        }
    }

    #[cfg(feature = "grpc-connect")]
    #[test]
    fn get_without_an_origin_needs_a_host_that_no_stranger_owns() {
        let listed = Origins::only(["https://app.example"]);
        for (host, site, is_allowed) in [
            ("127.0.0.1:80", "none", true),
            ("[::1]:80", "none", true),
            ("localhost:80", "same-origin", true),
            ("app.example", "same-origin", true),
            ("page.example", "same-origin", false),
            ("localhost.page.example", "none", false),
            ("127.0.0.1:80", "cross-site", false),
        ] {
            for request in [
                http::Request::get("/").header("host", host),
                http::Request::get(format!("http://{host}/")),
            ] {
                let request = request.header("sec-fetch-site", site).body(()).unwrap();
                let parts = request.into_parts().0;
                assert_eq!(
                    listed.allows_get(&parts, false),
                    is_allowed,
                    "{host} {site}"
                );
                assert!(Origins::any().allows_get(&parts, false));
            }
        }
    }

    #[test]
    fn equivalent_origins_are_accepted() {
        let origins = Origins::only(["https://a.example:443", "http://b.example:443"]);
        let is_granted = |it| origins.grant(HeaderValue::from_static(it)).is_some();
        assert!(is_granted("https://a.example") && !is_granted("http://b.example"));
    }
}
