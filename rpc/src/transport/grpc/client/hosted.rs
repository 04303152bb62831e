//! [`Caller`]: tells a service of tonic in this process who calls it.

use std::{any::type_name, collections::BTreeSet, mem, sync::Mutex};

use http::{HeaderValue, Uri, header::USER_AGENT, uri::Authority};

use crate::{
    call::{HttpCaller, Request},
    platform::{lock, text::warn},
    server::peers::Session,
    transport::grpc::protocol::headers::{FORWARDED, GRPC_ACCEPT_ENCODING, encodings},
};

/// The parts of a request that are not metadata.
pub(super) struct Caller {
    extensions: http::Extensions,
    user_agent: Option<HeaderValue>,
    authority: Option<Authority>,
    accepted: Option<HeaderValue>,
}

impl Caller {
    pub(super) fn of(request: &Request) -> Self {
        warn_of_hidden_values(request);
        let caller = request.extension::<HttpCaller>();
        let mut extensions = caller
            .and_then(|it| it.for_tonic.as_deref().cloned())
            .unwrap_or_default();
        extensions.extend(request.extension().cloned().unwrap_or_default());
        extensions.insert(request.peer.clone());
        if let Some(session) = request.extension::<Session>() {
            extensions.insert(session.clone());
        }
        if let Some(caller) = caller {
            extensions.insert(caller.clone());
        }
        Self {
            extensions,
            user_agent: caller.and_then(|it| it.user_agent.as_ref()?.parse().ok()),
            authority: caller.and_then(|it| it.authority.as_ref()?.parse().ok()),
            accepted: request
                .compression
                .as_ref()
                .and_then(|it| encodings(&it.accepted)),
        }
    }

    pub(super) fn describe<B>(self, request: &mut http::Request<B>) {
        for (name, value) in [
            (USER_AGENT, self.user_agent),
            (GRPC_ACCEPT_ENCODING, self.accepted),
        ] {
            request.headers_mut().remove(&name);
            request.headers_mut().extend(value.map(|it| (name, it)));
        }
        // The service is a handler of this server. The session among the extensions says whether the call was forwarded.
        request.headers_mut().remove(FORWARDED);
        let scheme = if is_tls(&self.extensions) {
            "https"
        } else {
            "http"
        };
        if let Some(Ok(uri)) = self.authority.map(|it| {
            Uri::builder()
                .scheme(scheme)
                .authority(it)
                .path_and_query(request.uri().path())
                .build()
        }) {
            *request.uri_mut() = uri;
        }
        *request.extensions_mut() = self.extensions;
    }
}

#[cfg(feature = "grpc-tls")]
fn is_tls(extensions: &http::Extensions) -> bool {
    use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};

    extensions.get::<TlsConnectInfo<TcpConnectInfo>>().is_some()
}

#[cfg(not(feature = "grpc-tls"))]
const fn is_tls(_: &http::Extensions) -> bool {
    false
}

/// Names each type once that a layer has set with `set_extension`. `http::Extensions` needs `Clone`,
/// which that function does not require.
fn warn_of_hidden_values(request: &Request) {
    static NAMED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut is_copied = false;
    for name in request.extensions.type_names() {
        // `set_http_extension` adds the value and then its copy.
        let is_visible =
            mem::replace(&mut is_copied, name == type_name::<http::Extensions>()) || is_copied;
        if !is_visible && lock(&NAMED).insert(name) {
            warn(&format!(
                "services of tonic do not see the extension `{name}` of a layer: set it with `Request::set_http_extension` instead of `set_extension`"
            ));
        }
    }
}
