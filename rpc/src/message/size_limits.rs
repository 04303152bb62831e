//! [`SizeLimits`]: the sizes of messages and metadata that one side of a call allows.

use super::{code::Code, metadata::Metadata};

/// Default limit for a message in each direction, on every transport: 10 MiB. A larger message is
/// rejected with `RESOURCE_EXHAUSTED`. [`SizeLimits`] raises the limit.
pub(crate) const MAX_MESSAGE_BYTES: usize = 10 * 1024 * 1024;

/// Default limit for the metadata in each direction, as counted by
/// [`Metadata::size_bytes`](crate::Metadata::size_bytes).
///
/// gRPC suggests this limit. Metadata of this size in base64 and the headers of the call stay below
/// 16 KiB, above which other libraries refuse headers.
pub(crate) const MAX_METADATA_BYTES: usize = 8 * 1024;

/// Sizes of messages and metadata that one side sends and receives, on all transports.
///
/// A call must be within the limits of both sides.
///
/// ```no_run
/// # async fn run(router: blixard_rpc::Router) -> blixard_rpc::Result<()> {
/// use blixard_rpc::{SizeLimits, connect, serve};
///
/// let limits = SizeLimits::new().max_message_bytes(64 << 20);
/// let server = serve(router).limits(limits).spawn().await?;
/// let channel = connect(server.ticket()).limits(limits).await?;
/// # Ok(())
/// # }
/// ```
///
/// The [total memory for requests](crate::Router::max_inbound_bytes) follows the limit for a message, unless you set it. The limit for unread
/// responses (`max_unread_bytes`) stays at 1000 MiB, so raise it too for messages near that size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLimits {
    // Narrow, because every request carries a copy.
    message_bytes: u32,
    metadata_bytes: u32,
    /// Zero for the default, which depends on the length of the message.
    decoded_kib: u32,
}

impl SizeLimits {
    /// The highest limits: messages of 1 GiB, and 128 KiB of metadata. The limit for a decoded message has its default.
    pub const HIGHEST: Self = Self {
        message_bytes: 1 << 30,
        metadata_bytes: 128 << 10,
        decoded_kib: 0,
    };

    /// Returns the defaults: messages of 10 MiB, and 8 KiB of metadata.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            message_bytes: MAX_MESSAGE_BYTES as u32,
            metadata_bytes: MAX_METADATA_BYTES as u32,
            decoded_kib: 0,
        }
    }

    /// Sets the limit for a message. A method with a lower `max_message` keeps its own limit. The default is 10 MiB.
    ///
    /// Values above 1 GiB, such as `usize::MAX`, select 1 GiB.
    #[must_use]
    #[inline]
    pub const fn max_message_bytes(mut self, max: usize) -> Self {
        self.message_bytes = at_most(max, Self::HIGHEST.message_bytes);
        self
    }

    /// Sets the limit for metadata to the nearest value from 8 KiB to 128 KiB. Responses have at most 64 KiB. The limits for the number
    /// of entries and for the text of a status grow in proportion. The default is 8 KiB.
    #[must_use]
    #[inline]
    pub const fn max_metadata_bytes(mut self, max: usize) -> Self {
        let max = if max < MAX_METADATA_BYTES {
            MAX_METADATA_BYTES
        } else {
            max
        };
        self.metadata_bytes = at_most(max, Self::HIGHEST.metadata_bytes);
        self
    }

    /// Sets the limit for the memory of each message that this side decodes, rounded up to whole KiB. A message may always use as much
    /// memory as its own length.
    ///
    /// Without this setting, a message may use 64 MiB, or 16 times its length if that is more. A multiple of 64 MiB also multiplies the
    /// time that serde may spend on the variants of untagged enums. See [the limits of messages](mod@crate::message#limits).
    #[must_use]
    #[inline]
    pub const fn max_decoded_bytes(mut self, max: usize) -> Self {
        self.decoded_kib = match max {
            0 => 1,
            _ => at_most(max.div_ceil(1024), u32::MAX),
        };
        self
    }

    /// Returns the limit for the memory of a decoded message, if it was set.
    #[must_use]
    #[inline]
    pub const fn decoded_bytes(self) -> Option<usize> {
        match self.decoded_kib {
            0 => None,
            kib => Some((kib as usize).saturating_mul(1024)),
        }
    }

    /// Returns the limit for a message.
    #[must_use]
    #[inline]
    pub const fn message_bytes(self) -> usize {
        self.message_bytes as usize
    }

    /// Returns the limit for metadata.
    #[must_use]
    #[inline]
    pub const fn metadata_bytes(self) -> usize {
        self.metadata_bytes as usize
    }

    /// Returns the limits of responses. A client reads their headers before it knows the call.
    #[inline]
    pub(crate) const fn of_responses(mut self) -> Self {
        self.metadata_bytes = at_most(self.metadata_bytes(), 64 << 10);
        self
    }

    pub(crate) const fn metadata_entries(self) -> usize {
        self.metadata_bytes() / 64
    }

    pub(crate) const fn status_message_bytes(self) -> usize {
        self.of_responses().metadata_bytes() / 2
    }

    /// Returns the higher value of each limit.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            message_bytes: self.message_bytes.max(other.message_bytes),
            metadata_bytes: self.metadata_bytes.max(other.metadata_bytes),
            decoded_kib: self.decoded_kib.max(other.decoded_kib),
        }
    }
}

impl SizeLimits {
    /// Returns whether `metadata` is within the limits.
    #[inline]
    pub(crate) fn allow(self, metadata: &Metadata) -> bool {
        metadata.is_empty()
            || (metadata.len() <= self.metadata_entries()
                && metadata.size_bytes() <= self.metadata_bytes())
    }

    /// Returns whether the metadata of a status can be sent, and logs that it is left out otherwise.
    pub(crate) fn allow_in_status(self, metadata: &Metadata, code: Code) -> bool {
        let fits = self.of_responses().allow(metadata);
        if !fits {
            tracing::warn!(
                ?code,
                bytes = metadata.size_bytes(),
                limit_bytes = self.of_responses().metadata_bytes(),
                "the metadata of a status was left out: it exceeds `max_metadata_bytes` \
                 (MAX_METADATA_BYTES by default); send less, or send it as a message"
            );
        }
        fits
    }
}

impl Default for SizeLimits {
    #[inline]
    fn default() -> Self {
        Self::new()
    }
}

const fn at_most(value: usize, max: u32) -> u32 {
    if value < max as usize {
        value as u32
    } else {
        max
    }
}

/// Returns the remedy for a message above this limit.
pub(crate) const fn message_advice(limit_bytes: usize) -> &'static str {
    if limit_bytes < MAX_MESSAGE_BYTES {
        "send it in parts, as a stream, or raise the limit on both sides (`max_message` of the \
         method, `max_message_bytes` of a server or a client)"
    } else if limit_bytes < SizeLimits::HIGHEST.message_bytes() {
        "send it in parts, as a stream, or raise `max_message_bytes` on both sides (`SizeLimits`, \
         `--max-message-bytes`)"
    } else {
        "`max_message_bytes` cannot be higher, so send it in parts, as a stream"
    }
}

/// Remedy for metadata above its limit.
pub(crate) const METADATA_ADVICE: &str = "send less, or raise `max_metadata_bytes` on both sides \
    (`SizeLimits`, `--max-metadata-bytes`)";
