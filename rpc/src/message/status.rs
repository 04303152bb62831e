//! [`Status`]: the error of a failed call, on every transport.

use std::{
    any::TypeId,
    borrow::Cow,
    error::Error as StdError,
    fmt, mem,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;

use super::{code::Code, metadata::Metadata};
use crate::platform::text::{OneLine, log_error};

/// The result of a call. The error type is [`Status`] by default.
///
/// # Examples
/// ```
/// use blixard_rpc::{Code, Result, Status};
///
/// fn divide(a: u32, b: u32) -> Result<u32> {
///     a.checked_div(b).ok_or_else(|| Status::invalid_argument("the divisor is zero"))
/// }
///
/// assert_eq!(divide(6, 0).unwrap_err().code(), Code::InvalidArgument);
/// ```
pub type Result<T, E = Status> = std::result::Result<T, E>;

/// The reason why a call failed: a [`Code`], a message for people, typed details for programs, metadata, and optionally the source error.
///
/// A `Status` has the size of one pointer, so that a `Result<T>` stays small. The source error is never sent to the peer.
///
/// A status that `?` has converted from another error keeps the text of that error in this process. A caller receives the code, and an
/// identifier of the line in the server's log. See [errors](crate::guide::errors).
///
/// The message may come from a peer. `Display` and `Debug` therefore escape line breaks and control characters like [`OneLine`], so that a
/// peer cannot add lines to a log. [`message`](Self::message) returns the unchanged text.
///
/// # Examples
/// ```
/// use std::io;
/// use blixard_rpc::{Code, Status};
///
/// let status = Status::not_found("there is no order 7");
/// assert_eq!((status.code(), status.message()), (Code::NotFound, "there is no order 7"));
///
/// // In a handler, `?` converts I/O errors.
/// let status = Status::from(io::Error::from(io::ErrorKind::AlreadyExists));
/// assert_eq!(status.code(), Code::AlreadyExists);
/// ```
#[derive(Clone)]
pub struct Status(Box<Inner>);

#[derive(Clone)]
struct Inner {
    code: Code,
    message: String,
    /// The message that peers receive, if `message` must stay in this process. An empty cell is filled when the status first leaves, with
    /// the identifier of its line in the log.
    public_message: Option<Arc<OnceLock<String>>>,
    /// The path of the method that has failed, for the log.
    path: Option<&'static str>,
    details: Vec<Detail>,
    metadata: Metadata,
    /// Whether the program has got the status as the error of its own call. The received metadata then stays in this process. A status
    /// that only passes through, as in a relay, keeps its metadata.
    is_held: bool,
    /// Whether a server in this process has answered with the status, and no client has received it yet.
    is_served: bool,
    source: Option<Arc<dyn StdError + Send + Sync>>,
    /// The details as a gRPC server has sent them, if encoding `details` gives other bytes.
    raw_details: Option<Bytes>,
    accepted: Accepted,
    wrong_codec: bool,
    /// Whether the message says in plain words what the source says.
    explains_source: bool,
    /// The Rust type of the typed detail, until the status leaves its handler or layer.
    detail_type: Option<TypeId>,
    /// Describes the enum that has written the typed detail. `agreement/label.rs` has the format.
    label: Option<Bytes>,
    /// The error type of the method whose client has returned the status.
    returned_as: Option<TypeId>,
}

/// Whether a handler has seen the call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Accepted {
    Maybe,
    /// A gRPC trailer denies it, but a handler may have copied that trailer from another call.
    #[cfg(feature = "grpc")]
    Unconfirmed,
    No,
    /// No, and the caller has received the status. If the status appears in a call again, a layer or
    /// a handler has passed it on, and it says nothing about that call.
    NoAndReturned,
}

/// A typed detail of a [`Status`], in the form of a [`google.protobuf.Any`](https://protobuf.dev/programming-guides/proto3/#any).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detail {
    /// Type of `value`: `type.googleapis.com/` followed by the full name of the message.
    pub type_url: String,
    /// The message, encoded as protobuf.
    pub value: Bytes,
}

macro_rules! constructors {
    ($($(#[$doc:meta])* $name:ident => $code:ident;)*) => {
        impl Status {
            $(
                $(#[$doc])*
                #[must_use]
                pub fn $name(message: impl Into<String>) -> Self {
                    Self::new(Code::$code, message)
                }
            )*
        }
    };
}

constructors! {
    /// Creates a status with [`Code::Cancelled`].
    cancelled => Cancelled;
    /// Creates a status with [`Code::Unknown`].
    unknown => Unknown;
    /// Creates a status with [`Code::InvalidArgument`].
    invalid_argument => InvalidArgument;
    /// Creates a status with [`Code::DeadlineExceeded`].
    deadline_exceeded => DeadlineExceeded;
    /// Creates a status with [`Code::NotFound`].
    not_found => NotFound;
    /// Creates a status with [`Code::AlreadyExists`].
    already_exists => AlreadyExists;
    /// Creates a status with [`Code::PermissionDenied`].
    permission_denied => PermissionDenied;
    /// Creates a status with [`Code::ResourceExhausted`].
    resource_exhausted => ResourceExhausted;
    /// Creates a status with [`Code::FailedPrecondition`].
    failed_precondition => FailedPrecondition;
    /// Creates a status with [`Code::Aborted`].
    aborted => Aborted;
    /// Creates a status with [`Code::OutOfRange`].
    out_of_range => OutOfRange;
    /// Creates a status with [`Code::Unimplemented`].
    unimplemented => Unimplemented;
    /// Creates a status with [`Code::Internal`].
    internal => Internal;
    /// Creates a status with [`Code::Unavailable`].
    unavailable => Unavailable;
    /// Creates a status with [`Code::DataLoss`].
    data_loss => DataLoss;
    /// Creates a status with [`Code::Unauthenticated`].
    unauthenticated => Unauthenticated;
}

impl Status {
    /// Creates a status with this code and message.
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            code,
            message: message.into(),
            public_message: None,
            path: None,
            details: Vec::new(),
            metadata: Metadata::new(),
            is_held: false,
            is_served: false,
            source: None,
            raw_details: None,
            accepted: Accepted::Maybe,
            wrong_codec: false,
            explains_source: false,
            detail_type: None,
            label: None,
            returned_as: None,
        }))
    }

    /// Keeps the message in this process, because nobody has written it for callers.
    pub(crate) fn into_private(mut self) -> Self {
        self.0.public_message = Some(Arc::default());
        self
    }

    /// Creates a status whose text quotes `cause`. Peers receive only what they would receive of `cause`.
    pub(crate) fn quoting(code: Code, text: String, cause: &Self) -> Self {
        let mut status = Self::new(code, text);
        let own = || Arc::new(cause.0.message.clone().into());
        status.0.public_message = Some(cause.0.public_message.clone().unwrap_or_else(own));
        status
    }

    /// Returns the status as a peer may see it: without the text of a foreign error, and without the metadata of another server.
    ///
    /// Every status that leaves a server passes this method, on every transport. The first call logs the text that it removes.
    pub(crate) fn for_peer(&self) -> Cow<'_, Self> {
        let mut status = Cow::Borrowed(self);
        if let Some(public) = &self.0.public_message {
            let public = public.get_or_init(|| {
                let id = log_error(&match self.0.path {
                    Some(path) => format!("{path}: {self:?}"),
                    None => format!("{self:?}"),
                });
                format!("the server has logged the reason with the error id {id}")
            });
            let sent = &mut status.to_mut().0;
            sent.message.clone_from(public);
            (sent.public_message, sent.source, sent.raw_details) = (None, None, None);
        }
        if self.0.is_held && self.0.metadata.has_received() {
            status.to_mut().0.metadata.remove_received();
        }
        status
    }

    /// Names the method in the log line of a private message.
    pub(crate) fn in_method(mut self, path: &'static str) -> Self {
        self.0.path = Some(path);
        self
    }

    /// Marks the metadata as that of a server.
    pub(crate) fn received(mut self) -> Self {
        self.0.metadata.set_received(true);
        self
    }

    /// Marks the status as the error of a call that the program has made itself.
    pub(crate) fn held(mut self) -> Self {
        self.0.is_held = true;
        self.received()
    }

    /// Lets a status that came from tonic return to tonic with its metadata. The error of one of this crate's clients stays held.
    #[cfg(feature = "grpc")]
    pub(crate) fn back_to_tonic(mut self) -> Self {
        self.0.is_held &= self.0.returned_as.is_some();
        self
    }

    /// Returns the code.
    #[must_use]
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// Returns the message for people, as the server has sent it. Wrap it in [`OneLine`] to write it to a log.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the typed details for programs.
    #[must_use]
    pub fn details(&self) -> &[Detail] {
        &self.0.details
    }

    /// Returns the metadata of the status: the trailing metadata of the call.
    ///
    /// If a handler or a layer returns the error of its own call, the entries that it has received are not sent on. To send them, copy them
    /// with [`with_metadata`](Self::with_metadata).
    #[must_use]
    pub fn metadata(&self) -> &Metadata {
        &self.0.metadata
    }

    /// Returns a mutable reference to the metadata.
    pub fn metadata_mut(&mut self) -> &mut Metadata {
        &mut self.0.metadata
    }

    /// Returns whether the server may have begun to process the call.
    ///
    /// `false` is a guarantee that no handler saw the call. Even a call that is not idempotent can then be sent again.
    ///
    /// The guarantee covers one call and one hop. If a handler, a layer or a relay ends its call with
    /// the status of another call, the guarantee is not passed on.
    #[must_use]
    pub fn was_accepted(&self) -> bool {
        !matches!(self.0.accepted, Accepted::No | Accepted::NoAndReturned)
    }

    /// Creates the status of a call whose codec does not fit the connection, because the connection was replaced after the call had been
    /// encoded. Transports return this status and send nothing. The client then encodes the call again, in the codec that the channel
    /// returns now.
    #[must_use]
    pub(crate) fn wrong_codec(path: &str) -> Self {
        let mut status = Self::unavailable(format!(
            "{path}: the server was replaced by one with another schema while the call was being sent; call again"
        ))
        .with_not_accepted();
        status.0.wrong_codec = true;
        status
    }

    /// Returns whether this status was created by [`wrong_codec`](Self::wrong_codec). Only the client that encoded the call can handle it.
    pub(crate) fn is_wrong_codec(&self) -> bool {
        self.0.wrong_codec
    }

    /// Adds a typed detail.
    #[must_use]
    pub fn with_detail(mut self, detail: Detail) -> Self {
        self.0.details.push(detail);
        self.0.raw_details = None;
        self
    }

    /// Returns the content of `grpc-status-details-bin`, if it must be forwarded as bytes.
    pub(crate) fn raw_details(&self) -> Option<&Bytes> {
        self.0.raw_details.as_ref()
    }

    pub(crate) fn with_raw_details(mut self, raw: Option<Bytes>) -> Self {
        self.0.raw_details = raw;
        self
    }

    /// Replaces the metadata.
    #[must_use]
    pub fn with_metadata(mut self, mut metadata: Metadata) -> Self {
        metadata.set_received(false);
        self.0.metadata = metadata;
        self
    }

    /// Sets the error that caused this status. The source error is not sent to the peer.
    #[must_use]
    pub fn with_source(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        let source = source.into();
        // A message that quotes a private text is private too.
        if let Some(Self(cause)) = source.downcast_ref()
            && self.0.public_message.is_none()
            && !cause.message.is_empty()
            && self.0.message.contains(&cause.message)
        {
            self.0.public_message.clone_from(&cause.public_message);
        }
        self.0.source = Some(Arc::from(source));
        self
    }

    /// Marks the call as not accepted: no handler saw it. See [`was_accepted`](Self::was_accepted).
    #[must_use]
    pub fn with_not_accepted(mut self) -> Self {
        self.0.accepted = Accepted::No;
        self
    }

    /// Converts the status into the result of a handler.
    #[must_use]
    pub(crate) fn of_handler(self) -> Self {
        let mut status = self.of_other_call().served();
        status.0.metadata.remove_received();
        status
    }

    /// Uses the status of one call for another call. A refusal of the first call says nothing about the second, so the status is marked
    /// as accepted.
    #[must_use]
    pub(crate) fn of_other_call(mut self) -> Self {
        self.0.accepted = Accepted::Maybe;
        self.0.wrong_codec = false;
        self.0.detail_type = None;
        self
    }

    /// Marks the status as the answer of a server, which a client in this process receives as it would over a network. That client may
    /// have another version of the detail's Rust type.
    pub(crate) fn served(mut self) -> Self {
        self.0.is_served = true;
        self.0.detail_type = None;
        if mem::take(&mut self.0.is_held) {
            self.0.metadata.remove_received();
        }
        self
    }

    /// Receives the status of a server in this process. Any other status is returned unchanged.
    pub(crate) fn arrived(self) -> Self {
        if !self.0.is_served {
            return self;
        }
        let mut status = self.for_peer().into_owned();
        status.0.is_served = false;
        status.received()
    }

    /// Marks the call as accepted: a handler may have seen it on an earlier attempt.
    #[must_use]
    pub(crate) fn with_accepted(mut self) -> Self {
        self.0.accepted = Accepted::Maybe;
        self
    }

    /// Returns the Rust type that has written the detail with this URL, if that has happened in this process.
    pub(crate) fn detail_type(&self, type_url: &str) -> Option<TypeId> {
        // An error enum writes the first detail. The program may have added others.
        let first = self.0.details.first()?;
        self.0.detail_type.filter(|_| first.type_url == type_url)
    }

    pub(crate) fn with_detail_type(mut self, of: TypeId) -> Self {
        self.0.detail_type = Some(of);
        self
    }

    /// Maximum size of a label, which is 1 KiB in a trailer.
    pub(crate) const MAX_LABEL_BYTES: usize = 768;

    pub(crate) fn label(&self) -> Option<&Bytes> {
        self.0.label.as_ref().filter(|_| !self.0.details.is_empty())
    }

    /// Sets the label, cut to its limit.
    pub(crate) fn with_label(mut self, label: &[u8]) -> Self {
        let kept = label.chunks(Self::MAX_LABEL_BYTES).next();
        self.0.label = kept.map(Bytes::copy_from_slice);
        self
    }

    /// Returns whether a client has returned the status from a method with the error type `E`.
    pub(crate) fn is_returned_as<E: 'static>(&self) -> bool {
        self.0.returned_as == Some(TypeId::of::<E>())
    }

    /// Removes the details of this type.
    pub(crate) fn without_detail(mut self, type_url: &str) -> Self {
        self.0.details.retain(|it| it.type_url != type_url);
        self.0.detail_type = None;
        self.0.raw_details = None;
        self
    }

    pub(crate) fn without_details(mut self) -> Self {
        (self.0.details, self.0.raw_details) = (Vec::new(), None);
        self
    }

    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        self.0.message = format!("{}; {advice}", self.0.message);
        self
    }

    /// Removes a refusal that belongs to another call.
    pub(crate) fn of_this_call(self) -> Self {
        if self.0.accepted == Accepted::NoAndReturned {
            self.of_other_call()
        } else {
            self
        }
    }

    /// Converts the status into the error that the caller receives.
    #[cold]
    pub(crate) fn returned<E: From<Self> + 'static>(self) -> E {
        self.for_caller::<E>().into()
    }

    /// Prepares the status for its conversion into the error `E` of a method.
    pub(crate) fn for_caller<E: 'static>(self) -> Self {
        let mut status = self.arrived().of_this_call();
        status.0.wrong_codec = false;
        if status.0.accepted == Accepted::No {
            status.0.accepted = Accepted::NoAndReturned;
        }
        status.0.returned_as = Some(TypeId::of::<E>());
        status.held()
    }

    /// Treats a refusal as accepted until its origin is confirmed.
    #[cfg(feature = "grpc")]
    pub(crate) fn unconfirmed(mut self) -> Self {
        if !self.was_accepted() {
            self.0.accepted = Accepted::Unconfirmed;
        }
        self
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.0.accepted == Accepted::Unconfirmed
    }
}

/// Formats the status as one line, which is what `main` prints for a returned error. `{:#?}` prints all fields.
impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !f.alternate() {
            return self.fmt_line(f);
        }
        let Inner {
            code,
            message,
            details,
            metadata,
            source,
            public_message: _,
            path: _,
            is_held: _,
            is_served: _,
            raw_details: _,
            accepted: _,
            wrong_codec: _,
            explains_source: _,
            detail_type: _,
            label: _,
            returned_as: _,
        } = &*self.0;
        let mut out = f.debug_struct("Status");
        out.field("code", code).field("message", message);
        if !details.is_empty() {
            out.field("details", details);
        }
        if !metadata.is_empty() {
            out.field("metadata", metadata);
        }
        if let Some(source) = source {
            out.field("source", source);
        }
        if !self.was_accepted() {
            out.field("accepted", &false);
        }
        out.finish()
    }
}

impl Status {
    /// Sets a source that the message explains already. Only `{:#?}` prints such a source.
    pub(crate) fn with_explained_source(
        mut self,
        source: impl StdError + Send + Sync + 'static,
    ) -> Self {
        self.0.explains_source = true;
        self.with_source(source)
    }

    /// Writes the [`Display`](fmt::Display) text, followed by the sources, the details and the metadata. Sources are formatted with
    /// `Display`.
    fn fmt_line(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = &*self.0;
        fmt::Display::fmt(self, f)?;
        let mut printed = inner.message.clone();
        let mut source = unexplained_source(self);
        for _ in 0..MAX_SOURCES {
            let Some(error) = source else { break };
            let text = error.to_string();
            // Many messages end with the text of their source. Such a source is not repeated.
            let new = error.downcast_ref().map_or(&*text, Self::message);
            if !printed.contains(new) {
                write!(f, "; caused by: {}", OneLine(&text))?;
                printed = text;
            }
            source = unexplained_source(error);
        }
        if !self.was_accepted() {
            f.write_str("; not accepted")?;
        }
        if !inner.details.is_empty() {
            let types = inner.details.iter().map(|detail| &detail.type_url);
            f.write_str("; details: ")?;
            f.debug_list().entries(types).finish()?;
        }
        if !inner.metadata.is_empty() {
            write!(f, "; metadata: {:?}", inner.metadata)?;
        }
        Ok(())
    }
}

fn unexplained_source<'a>(
    error: &'a (dyn StdError + 'static),
) -> Option<&'a (dyn StdError + 'static)> {
    let is_explained = error
        .downcast_ref()
        .is_some_and(|it: &Status| it.0.explains_source);
    error.source().filter(|_| !is_explained)
}

/// Maximum number of nested sources that are printed.
const MAX_SOURCES: usize = 16;

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.code)?;
        if !self.0.message.is_empty() {
            write!(f, ": {}", OneLine(&self.0.message))?;
        }
        Ok(())
    }
}

impl StdError for Status {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0
            .source
            .as_deref()
            .map(|source| source as &(dyn StdError + 'static))
    }
}

/// Returns an error and its sources, from the outermost to the innermost.
pub(crate) fn causes<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&it| it.source())
}

impl From<crate::message::metadata::InvalidMetadata> for Status {
    fn from(error: crate::message::metadata::InvalidMetadata) -> Self {
        let code = match error {
            crate::message::metadata::InvalidMetadata::Late => Code::Internal,
            _ => Code::InvalidArgument,
        };
        Self::new(code, error.to_string()).with_source(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_system_have_codes() {
        use std::io::{Error, ErrorKind};

        let read = || -> Result<Vec<u8>> { Ok(std::fs::read("/there/is/no/such/file")?) };
        let status = read().unwrap_err();
        assert_eq!(status.code(), Code::NotFound);
        assert!(std::error::Error::source(&status).is_some());
        for (kind, code) in [
            (ErrorKind::PermissionDenied, Code::Internal),
            (ErrorKind::ConnectionRefused, Code::Unavailable),
            (ErrorKind::StorageFull, Code::ResourceExhausted),
        ] {
            assert_eq!(Status::from(Error::from(kind)).code(), code);
        }
        let inner = Status::from(Error::other(Status::aborted("inner")));
        assert_eq!((inner.code(), inner.message()), (Code::Aborted, "inner"));
    }

    #[test]
    fn a_status_is_one_pointer() {
        assert_eq!(size_of::<Status>(), size_of::<usize>());
        assert_eq!(size_of::<Result<()>>(), size_of::<usize>());
    }

    #[test]
    fn the_source_is_kept() {
        let status = Status::internal("disk").with_source(std::io::Error::other("broken"));
        assert_eq!(status.to_string(), "INTERNAL: disk");
        assert_eq!(status.source().unwrap().to_string(), "broken");
    }

    #[test]
    fn debug_output_is_one_line_without_empty_fields() {
        let status = Status::not_found("no such thing");
        assert_eq!(format!("{status:?}"), "NOT_FOUND: no such thing");
        let mut metadata = Metadata::new();
        metadata.append("trace", "7").unwrap();
        let status = Status::internal("disk")
            .with_not_accepted()
            .with_metadata(metadata)
            .with_detail(Detail {
                type_url: "type.googleapis.com/a.B".into(),
                value: Bytes::from_static(b"not for people"),
            })
            .with_source(Status::unavailable("gone").with_source(std::io::Error::other("broken")));
        assert_eq!(
            format!("{status:?}"),
            "INTERNAL: disk; caused by: UNAVAILABLE: gone; caused by: broken; not accepted; \
             details: [\"type.googleapis.com/a.B\"]; metadata: {\"trace\": [REDACTED]}"
        );
        let fields = format!("{status:#?}");
        assert!(fields.contains("code: Internal"), "{fields}");
        assert!(fields.contains("not for people"), "{fields}");
    }

    #[test]
    fn debug_output_does_not_repeat_the_source() {
        let repeated = Status::internal("/a/B: disk: broken").with_source(
            Status::internal("disk: broken").with_source(std::io::Error::other("broken")),
        );
        assert_eq!(format!("{repeated:?}"), "INTERNAL: /a/B: disk: broken");
    }
}
