//! gRPC-Web, the variant of gRPC for browsers, and the origins that may use it (CORS). Browsers cannot read trailers, so gRPC-Web sends
//! them in the body.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use base64::Engine;
use bytes::{BufMut, Bytes, BytesMut};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS,
        ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS,
        ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD,
        CONTENT_LENGTH, CONTENT_TYPE, COOKIE, ORIGIN, VARY,
    },
};
use http_body::{Body as HttpBody, Frame};
use tonic::body::Body as TonicBody;

use crate::transport::grpc::protocol::{
    Malformed,
    headers::{self, GRPC_DETAILS, GRPC_ENCODING, GRPC_MESSAGE, GRPC_STATUS},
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
    pub(super) const NONE: Self = Self(Allowed::Only(Vec::new()));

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
            crate::text::is_address(target.host()) || listed.any(|(_, name)| target == *name)
        })
    }

    /// Tells who has made a browser send a request. With TLS, the certificate proves the host name.
    #[cfg(feature = "grpc-connect")]
    pub(super) fn sender<B>(&self, request: &Request<B>, has_tls: bool) -> Sender {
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
pub(super) enum Sender {
    OwnPage,
    /// A listed page, a link, or a program that is no browser.
    Allowed,
    OtherPage,
    UnknownHost,
}

#[cfg(feature = "grpc-connect")]
impl Sender {
    pub(super) fn check(self) -> crate::Result<()> {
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

/// Returns whether a request has a content type of gRPC-Web.
#[cfg(feature = "grpc-connect")]
pub(super) fn is_meant(block: &HeaderMap) -> bool {
    format(block.get(CONTENT_TYPE)).is_some()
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

/// Time in seconds for which browsers may cache the response to a preflight request.
const MAX_AGE: HeaderValue = HeaderValue::from_static("7200");

/// Value of the `Vary` header. It is part of every response, even if the request has no origin, so that caches do not return the response
/// to pages of other origins.
const BY_ORIGIN: HeaderValue = HeaderValue::from_static("Origin");

const PREFIX: &[u8] = b"application/grpc-web";

/// Flag of the frame that contains the trailers.
const TRAILERS_FLAG: u8 = 0x80;

/// A request, classified for gRPC-Web.
pub(crate) enum Incoming<B> {
    /// Not a gRPC-Web request.
    Plain(Request<B>),
    /// A preflight request or a forbidden request, with its response.
    Answered(Response<()>),
    /// A gRPC-Web call, converted to a gRPC request.
    Web(WebCall, Request<TonicBody>),
}

pub(crate) fn incoming<B>(origins: &Origins, mut request: Request<B>) -> Incoming<B>
where
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let origin = request.headers().get(ORIGIN).cloned();
    let asks = request.headers().get(ACCESS_CONTROL_REQUEST_METHOD);
    if request.method() == Method::OPTIONS && asks.is_some() {
        return Incoming::Answered(preflight(origins, origin, request.headers()));
    }
    let Some((text, is_json)) = format(request.headers().get(CONTENT_TYPE)) else {
        return Incoming::Plain(request);
    };
    let Some(page) = origins.admit(request.headers_mut()) else {
        return Incoming::Answered(bare(StatusCode::FORBIDDEN));
    };
    if request.method() != Method::POST {
        return Incoming::Answered(bare(StatusCode::METHOD_NOT_ALLOWED));
    }
    let mut request = request.map(|body| {
        if text {
            TonicBody::new(Decoded::new(body))
        } else {
            TonicBody::new(body)
        }
    });
    let block = request.headers_mut();
    block.insert(CONTENT_TYPE, headers::CONTENT_TYPE);
    // The length refers to the encoded text.
    block.remove(CONTENT_LENGTH);
    Incoming::Web(
        WebCall {
            text,
            is_json,
            page,
        },
        request,
    )
}

/// Returns `false` for requests that are certainly plain gRPC.
pub(crate) fn may_be_meant<B>(request: &Request<B>) -> bool {
    request.method() != Method::POST || !headers::is_grpc(request.headers().get(CONTENT_TYPE))
}

/// Joins cookie headers, which browsers may split over HTTP/2 ([RFC 9113, section
/// 8.2.3](https://www.rfc-editor.org/rfc/rfc9113#section-8.2.3)).
pub(super) fn join_cookies(block: &mut HeaderMap) {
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

/// Returns `None` if the content type is not gRPC-Web, and otherwise whether it is the text format and whether it is JSON.
fn format(content_type: Option<&HeaderValue>) -> Option<(bool, bool)> {
    let name = content_type?.as_bytes().to_ascii_lowercase();
    let rest = name.strip_prefix(PREFIX)?;
    let (text, rest) = match rest.strip_prefix(b"-text") {
        Some(rest) => (true, rest),
        None => (false, rest),
    };
    let json = rest.strip_prefix(b"+json");
    let rest = json
        .or_else(|| rest.strip_prefix(b"+proto"))
        .unwrap_or(rest);
    headers::is_end_of_type(rest).then_some((text, json.is_some()))
}

fn bare(status: StatusCode) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    response.headers_mut().insert(VARY, BY_ORIGIN);
    response
}

/// Responds to a preflight request, which browsers send before a page's first call.
fn preflight(origins: &Origins, origin: Option<HeaderValue>, asked: &HeaderMap) -> Response<()> {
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

/// A gRPC-Web call.
pub(crate) struct WebCall {
    text: bool,
    pub(crate) is_json: bool,
    page: Page,
}

impl WebCall {
    /// Converts a gRPC response to gRPC-Web.
    pub(crate) fn outgoing<B>(self, response: Response<B>) -> Response<WebBody<B>> {
        let grpc = response.headers().get(CONTENT_TYPE) == Some(&headers::CONTENT_TYPE);
        let mut response = response.map(|inner| WebBody {
            inner,
            text: self.text,
            done: !grpc,
        });
        let block = response.headers_mut();
        if grpc {
            let name = match (self.text, self.is_json) {
                (false, false) => "application/grpc-web+proto",
                (false, true) => "application/grpc-web+json",
                (true, false) => "application/grpc-web-text+proto",
                (true, true) => "application/grpc-web-text+json",
            };
            block.insert(CONTENT_TYPE, HeaderValue::from_static(name));
        }
        self.page.write(block);
        response
    }
}

/// Returns the names of the headers that a page may read: the gRPC headers and all metadata.
fn exposed(block: &HeaderMap) -> HeaderValue {
    let own = [GRPC_STATUS, GRPC_MESSAGE, GRPC_DETAILS, GRPC_ENCODING];
    let names = block
        .keys()
        .filter(|name| !own.contains(name) && **name != CONTENT_TYPE);
    let text = own
        .iter()
        .chain(names)
        .map(HeaderName::as_str)
        .collect::<Vec<_>>()
        .join(",");
    HeaderValue::try_from(text).unwrap_or_else(|_| HeaderValue::from_static("grpc-status"))
}

/// Response body with the trailers as its last frame, and encoded in base64 for the text format.
pub(crate) struct WebBody<B> {
    pub(super) inner: B,
    text: bool,
    done: bool,
}

impl<B> WebBody<B> {
    fn encoded(&self, chunk: Bytes) -> Frame<Bytes> {
        Frame::data(if self.text {
            // Each chunk is encoded and padded separately, because clients decode the chunks as they arrive.
            base64::engine::general_purpose::STANDARD
                .encode(chunk)
                .into()
        } else {
            chunk
        })
    }
}

impl<B: HttpBody<Data = Bytes> + Unpin> HttpBody for WebBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        if this.done {
            return Poll::Ready(None);
        }
        let Some(frame) = ready!(Pin::new(&mut this.inner).poll_frame(cx)?) else {
            this.done = true;
            return Poll::Ready(None);
        };
        let chunk = match frame.into_data() {
            Ok(chunk) => chunk,
            Err(frame) => {
                this.done = true;
                trailers_frame(&frame.into_trailers().unwrap_or_default())
            }
        };
        Poll::Ready(Some(Ok(this.encoded(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.done || self.inner.is_end_stream()
    }
}

/// Encodes trailers as a frame: a flag, the length, and the header lines as in HTTP/1.1.
pub(super) fn trailers_frame(trailers: &HeaderMap) -> Bytes {
    let mut lines = BytesMut::new();
    for (name, value) in trailers {
        lines.put_slice(name.as_str().as_bytes());
        lines.put_u8(b':');
        lines.put_slice(value.as_bytes());
        lines.put_slice(b"\r\n");
    }
    let mut frame = BytesMut::with_capacity(lines.len() + 5);
    frame.put_u8(TRAILERS_FLAG);
    frame.put_u32(u32::try_from(lines.len()).unwrap_or(u32::MAX));
    frame.put_slice(&lines);
    frame.freeze()
}

/// Decodes a request body from base64. There may be padding wherever the page has flushed its data.
struct Decoded<B> {
    inner: B,
    /// Received characters that do not form a complete group of four yet.
    partial: BytesMut,
}

impl<B> Decoded<B> {
    fn new(inner: B) -> Self {
        Self {
            inner,
            partial: BytesMut::new(),
        }
    }
}

impl<B> HttpBody for Decoded<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        Poll::Ready(loop {
            match ready!(Pin::new(&mut this.inner).poll_frame(cx)) {
                Some(Ok(frame)) => {
                    let Ok(chunk) = frame.into_data() else {
                        continue;
                    };
                    this.partial.extend_from_slice(&chunk);
                    match decode(&mut this.partial) {
                        Ok(chunk) if chunk.is_empty() => {}
                        Ok(chunk) => break Some(Ok(Frame::data(chunk))),
                        Err(error) => break Some(Err(error.into())),
                    }
                }
                Some(Err(error)) => break Some(Err(error.into())),
                None if this.partial.is_empty() => break None,
                None => {
                    this.partial.clear();
                    break Some(Err(NOT_BASE64.into()));
                }
            }
        })
    }
}

/// Decodes all complete groups of four characters.
fn decode(partial: &mut BytesMut) -> Result<Bytes, Malformed> {
    let whole = partial.split_to(partial.len() - partial.len() % 4);
    let mut out = Vec::with_capacity(whole.len() / 4 * 3);
    // Padding ends a part of the text, and further parts may follow.
    let mut rest = &whole[..];
    while !rest.is_empty() {
        let padded = rest.iter().position(|letter| *letter == b'=');
        let end = padded.map_or(rest.len(), |at| (at / 4 + 1) * 4);
        let (part, after) = rest.split_at(end);
        base64::engine::general_purpose::STANDARD
            .decode_vec(part, &mut out)
            .map_err(|_| NOT_BASE64)?;
        rest = after;
    }
    Ok(out.into())
}

const NOT_BASE64: Malformed = Malformed("the body is not base64");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_decoded_wherever_it_was_flushed() {
        for (text, bytes) in [
            ("", &b""[..]),
            ("AQID", &[1, 2, 3]),
            ("AQ==Ag==", &[1, 2]),
            ("AQIDBA==BQYH", &[1, 2, 3, 4, 5, 6, 7]),
        ] {
            let mut partial = BytesMut::from(text);
            assert_eq!(decode(&mut partial).unwrap(), bytes, "{text}");
        }
        let mut partial = BytesMut::from("AQIDBA");
        assert_eq!(decode(&mut partial).unwrap(), &[1, 2, 3][..]);
        partial.extend_from_slice(b"==");
        assert_eq!(decode(&mut partial).unwrap(), &[4][..]);
        for text in ["!!!!", "A===", "=AAA", "AA=A"] {
            assert!(decode(&mut BytesMut::from(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn the_types_are_told_apart() {
        for (value, text) in [
            ("application/grpc-web", Some(false)),
            ("application/grpc-web+proto", Some(false)),
            ("application/grpc-web-text", Some(true)),
            ("application/grpc-web-text+proto; charset=x", Some(true)),
            ("application/grpc", None),
            ("application/grpc-websocket", None),
            ("application/grpc-web+json", Some(false)),
            ("application/grpc-web+xml", None),
        ] {
            assert_eq!(
                format(Some(&HeaderValue::from_static(value))).map(|(text, _)| text),
                text,
                "{value}"
            );
        }
    }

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

    #[test]
    fn trailers_are_a_frame_of_lines() {
        let trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))]);
        assert_eq!(
            trailers_frame(&trailers),
            &b"\x80\0\0\0\x0fgrpc-status:0\r\n"[..]
        );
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
                Request::get("/").header("host", host),
                Request::get(format!("http://{host}/")),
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
    fn equivalent_origins_and_content_types_are_accepted() {
        let origins = Origins::only(["https://a.example:443", "http://b.example:443"]);
        let is_granted = |it| origins.grant(HeaderValue::from_static(it)).is_some();
        assert!(is_granted("https://a.example") && !is_granted("http://b.example"));
        let name = HeaderValue::from_static("Application/gRPC-Web-Text ; charset=utf-8");
        assert_eq!(format(Some(&name)), Some((true, false)));
    }
}
