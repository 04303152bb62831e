//! [`Request`]: a call on its way to a handler.

use std::{any::Any, fmt, sync::Arc};

use super::{
    Body, Compression,
    identity::Peer,
    state::{Arrival, Attempt, CallState, Extensions, Lineage, Origin},
};
use crate::{
    message::{
        Codec, Metadata, MethodDescriptor, Priority, Shape, SizeLimits,
        agreement::{Claim, Claimed, Declared},
    },
    platform::{Instant, text::OneLine},
};

/// Method that a call is for.
#[derive(Clone)]
pub enum Method {
    /// A method whose descriptor is known in this process.
    Known(&'static MethodDescriptor),
    /// A path that a peer sent, such as `/demo.v1.Greeter/Greet`. The method was not looked up yet, or is unknown.
    Path(Arc<str>),
}

impl Method {
    /// Returns the path of the method, such as `/demo.v1.Greeter/Greet`.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::Known(method) => method.path,
            Self::Path(path) => path,
        }
    }

    /// Returns whether the method is not known to be unary.
    #[inline]
    pub(crate) fn may_stream(&self) -> bool {
        self.descriptor().is_none_or(|it| it.shape != Shape::Unary)
    }

    /// Returns the descriptor, if the method is known.
    #[must_use]
    pub const fn descriptor(&self) -> Option<&'static MethodDescriptor> {
        match self {
            Self::Known(method) => Some(method),
            Self::Path(_) => None,
        }
    }
}

impl fmt::Debug for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A peer has chosen the path of an unknown method.
        fmt::Display::fmt(&OneLine(self.path()), f)
    }
}

/// A call on its way to a handler.
#[derive(Debug)]
pub struct Request {
    /// Method that the call is for.
    pub method: Method,
    /// Encoding of the messages in both directions.
    pub codec: Codec,
    /// The metadata that the caller sent.
    pub metadata: Metadata,
    /// Time at which the caller stops waiting.
    pub deadline: Option<Instant>,
    /// Priority of the call.
    pub priority: Priority,
    /// Peer that makes the call. Set by the server side of the transport.
    pub peer: Peer,
    /// Request messages.
    pub body: Body,
    pub(crate) attempt: Attempt,
    /// The types in which the caller has encoded the call.
    pub(crate) claimed: Claimed,
    /// Limits of the side that holds the request.
    pub(crate) sizes: SizeLimits,
    /// Compression of the individual messages, on transports that compress.
    pub(crate) compression: Option<Arc<Compression>>,
    /// Values that middleware passes to the handler.
    pub(crate) extensions: Extensions,
    pub(crate) state: CallState,
    pub(crate) lineage: Lineage,
}

impl Request {
    /// Creates a request with the default priority of the method, without metadata and without a deadline.
    #[must_use]
    pub const fn new(method: &'static MethodDescriptor, codec: Codec, body: Body) -> Self {
        Self::of(Method::Known(method), codec, method.priority, body)
    }

    /// Returns whether the server asks its layers about a request for a web route.
    #[inline]
    #[allow(clippy::unused_self, reason = "routes are a feature")]
    pub(crate) fn is_for_route(&self) -> bool {
        cfg_select! {
            feature = "grpc-connect" => self.state.purpose() == super::state::Purpose::DryRun && self.method.path() == crate::message::WEB_ROUTES,
            _ => false,
        }
    }

    /// Creates a request for a method that is known only by its path, such as `/demo.v1.Greeter/Greet`. The messages are protobuf.
    ///
    /// Send the request through a [`Relay`](crate::Relay), which enforces its deadline.
    #[must_use]
    pub fn by_path(path: impl Into<Arc<str>>, body: Body) -> Self {
        Self::of(
            Method::Path(path.into()),
            Codec::Protobuf,
            Priority::Normal,
            body,
        )
    }

    #[inline]
    pub(crate) const fn of(method: Method, codec: Codec, priority: Priority, body: Body) -> Self {
        Self {
            method,
            codec,
            metadata: Metadata::new(),
            deadline: None,
            priority,
            peer: Peer::Memory,
            body,
            attempt: Attempt::FIRST,
            claimed: Claimed::Nothing,
            sizes: SizeLimits::new(),
            compression: None,
            extensions: Extensions::new(),
            state: CallState::new(),
            lineage: Lineage::New,
        }
    }

    /// Returns the same call with other messages.
    #[inline]
    pub(crate) fn with_body(&self, body: Body) -> Self {
        Self {
            method: self.method.clone(),
            codec: self.codec,
            metadata: self.metadata.clone(),
            deadline: self.deadline,
            priority: self.priority,
            peer: self.peer.clone(),
            body,
            attempt: self.attempt.clone(),
            claimed: self.claimed,
            sizes: self.sizes,
            compression: self.compression.clone(),
            extensions: self.extensions.clone(),
            state: self.state.clone(),
            lineage: self.lineage,
        }
    }

    /// Sets the descriptor of the method on the server. A call without a deadline receives the deadline of the method.
    #[inline]
    pub(crate) fn resolve_to(&mut self, method: &'static MethodDescriptor) {
        if !self
            .method
            .descriptor()
            .is_some_and(|it| std::ptr::eq(it, method))
        {
            self.replace_method(Method::Known(method));
        }
        if self.deadline.is_none()
            && let Some(after) = method.deadline
        {
            self.deadline = Instant::now().checked_add(after);
            self.attempt.has_own_deadline = self.deadline.is_some();
        }
    }

    /// Replaces the method, and keeps the claim about the types of the previous one.
    #[cold]
    pub(crate) fn replace_method(&mut self, method: Method) {
        if matches!(self.claimed, Claimed::Method | Claimed::MethodAgain) {
            // Within a process, the outline costs nothing, so that no server has to ask for it.
            self.claimed = Claimed::MethodAgain;
            let claim = self.claim().cloned();
            self.set_claim(claim);
        }
        self.method = method;
    }

    /// Returns the claim that a transport sends.
    #[inline]
    pub(crate) fn claim(&self) -> Option<&Claim> {
        match self.claimed {
            Claimed::Nothing => None,
            Claimed::Other => self.state.rare()?.schema.claim.as_ref(),
            claimed => Some(Declared::of(self.method.descriptor()?)?.claim(claimed)),
        }
    }

    /// Sets the claim that a transport has received.
    pub(crate) fn set_claim(&mut self, claim: Option<Claim>) {
        self.claimed = Claimed::Nothing;
        if claim.is_some() {
            self.state.rare_mut().schema.claim = claim;
            self.claimed = Claimed::Other;
        }
    }

    /// Records that a server has received the call, and whether a proxy has forwarded it.
    #[inline]
    pub(crate) fn arrive(&mut self, arrival: Arc<Arrival>) {
        let has_arrived_before = self.state.arrival.replace(arrival).is_some();
        if has_arrived_before || !self.metadata.is_empty() && self.has_header_of_proxy() {
            self.state.rare_mut().is_forwarded = true;
        }
    }

    fn has_header_of_proxy(&self) -> bool {
        self.metadata
            .iter()
            .any(|(key, _)| PROXY_HEADERS.contains(&key))
    }

    /// Passes a value to the handler, which reads it with [`Context::extension`](super::Context::extension). Server middleware can report
    /// in this way what it has found out about the caller. A later value of the same type replaces the earlier one.
    ///
    /// The value stays within this process. Transports do not send it. Services of tonic see only the values of
    /// `set_http_extension`.
    pub fn set_extension<T: Any + Send + Sync>(&mut self, value: T) {
        self.extensions.insert(value);
    }

    /// Like [`set_extension`](Self::set_extension), but a [service of tonic](crate::Router::add_tonic) also
    /// finds the value in the extensions of its request. These take only types with `Clone`.
    #[cfg(feature = "grpc")]
    pub fn set_http_extension<T: Any + Clone + Send + Sync>(&mut self, value: T) {
        let mut all: http::Extensions = self.extension().cloned().unwrap_or_default();
        all.insert(value.clone());
        self.set_extension(value);
        self.set_extension(all);
    }

    /// Returns the value of this type that was set with [`set_extension`](Self::set_extension). The values of
    /// tonic and axum are in the extension `http::Extensions`.
    #[must_use]
    pub fn extension<T: Any>(&self) -> Option<&T> {
        self.extensions.get().or_else(|| self.state.get())
    }

    /// Returns whether a client makes this call to prepare a connection: in `on_connect`, or as the health check of a group.
    ///
    /// Other calls wait for such a call, so a layer of the client must not queue it behind them. Always `false` on a server.
    #[must_use]
    pub fn is_hook(&self) -> bool {
        self.attempt.origin == Origin::Hook
    }

    /// Returns whether the method has no response. A relay learns that from its caller.
    #[must_use]
    #[inline]
    pub fn is_oneway(&self) -> bool {
        match self.method.descriptor() {
            Some(method) => method.oneway,
            None => self
                .state
                .rare()
                .is_some_and(|rare| rare.oneway.delivery.is_some()),
        }
    }
}

/// Keys that show that a call has passed a proxy. A caller that sends one itself only loses its session.
pub(crate) const PROXY_HEADERS: &[&str] = &[
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];
