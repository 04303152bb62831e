//! [`Compression`]: compression of the individual messages of a call.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use super::encoding::{CompressionChoice, Encoding, MIN_COMPRESSED_BYTES};

/// Compression of the messages of a call, both of those that arrived and of those that are about to be sent.
///
/// A transport that compresses messages attaches this value to the request. A relay passes the same value on to the next transport. This is
/// harmless, because the side that receives requests uses `requests.arrived` and `responses.choice`, and the side that sends requests uses
/// the other two.
#[derive(Debug, Default)]
pub(crate) struct Compression {
    pub(crate) requests: Compressed,
    pub(crate) responses: Compressed,
    /// The encodings in which the caller takes responses.
    pub(crate) accepted: Vec<Encoding>,
    /// Whether this process has chosen the encoding of the requests. gRPC cannot negotiate it, so a relay
    /// does not pass the choice of its caller on to a gRPC server.
    is_chosen: AtomicBool,
}

impl Compression {
    /// Describes a call that has arrived.
    pub(crate) fn received(requests: Option<Encoding>, accepted: Vec<Encoding>) -> Self {
        let this = Self {
            accepted,
            ..Self::default()
        };
        this.requests.set_encoding(requests);
        this
    }

    /// Makes this process compress the requests.
    #[cfg(any(feature = "grpc", feature = "compression"))]
    pub(crate) fn choose(&self, encoding: Encoding) {
        self.requests.set_encoding(Some(encoding));
        self.is_chosen.store(true, Ordering::Relaxed);
    }

    pub(crate) fn chosen_encoding(&self) -> Option<Encoding> {
        self.requests
            .encoding()
            .filter(|_| self.is_chosen.load(Ordering::Relaxed))
    }

    /// Returns an encoding that the caller accepts, if the service compresses its responses.
    pub(crate) fn response_encoding(&self) -> Option<Encoding> {
        let wanted = Some(self.responses.encoding()?);
        wanted
            .filter(|it| self.accepted.contains(it))
            .or_else(|| self.accepted.first().copied())
    }
}

/// Compression of the messages of one direction.
///
/// Relaxed atomics are sufficient: the transport polls the stream of messages itself, so that a message and the flags that belong to it are
/// written and read in the same task.
#[derive(Debug, Default)]
pub(crate) struct Compressed {
    /// Whether the last message that arrived was compressed.
    arrived: AtomicBool,
    /// The numeric value of a [`CompressionChoice`].
    choice: AtomicU8,
    /// Position in [`Encoding::ALL`], counted from one.
    encoding: AtomicU8,
    /// Whether the previous sender has exempted a message, perhaps because it contains a secret. A relay
    /// reads ahead, so it compresses none of the later messages either.
    was_plain: AtomicBool,
}

impl Compressed {
    /// Returns whether the last message that arrived was compressed.
    pub(crate) fn arrived(&self) -> bool {
        self.arrived.load(Ordering::Relaxed)
    }

    pub(crate) fn set_arrived(&self, compressed: bool, bytes: usize) {
        if !compressed && bytes >= MIN_COMPRESSED_BYTES {
            self.was_plain.store(true, Ordering::Relaxed);
        }
        self.arrived.store(compressed, Ordering::Relaxed);
    }

    pub(crate) fn encoding(&self) -> Option<Encoding> {
        Encoding::ALL
            .get(usize::from(
                self.encoding.load(Ordering::Relaxed).checked_sub(1)?,
            ))
            .copied()
    }

    /// `None` keeps an earlier encoding.
    pub(crate) fn set_encoding(&self, encoding: Option<Encoding>) {
        if let Some(at) = Encoding::ALL.iter().position(|it| Some(*it) == encoding) {
            self.encoding.store(at as u8 + 1, Ordering::Relaxed);
        }
    }

    /// Announces that the sender may make a choice for each message.
    pub(crate) fn announce(&self) {
        let (never, unsaid) = (
            CompressionChoice::Never as u8,
            CompressionChoice::Unsaid as u8,
        );
        let _ = self
            .choice
            .compare_exchange(never, unsaid, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Sets the choice for the messages that follow.
    pub(crate) fn set_choice(&self, compress: bool) {
        let choice = if compress {
            CompressionChoice::Compressed
        } else {
            CompressionChoice::Plain
        };
        self.choice.store(choice as u8, Ordering::Relaxed);
    }

    pub(crate) fn choice(&self) -> CompressionChoice {
        const ALL: [CompressionChoice; 4] = [
            CompressionChoice::Never,
            CompressionChoice::Unsaid,
            CompressionChoice::Plain,
            CompressionChoice::Compressed,
        ];
        if self.was_plain.load(Ordering::Relaxed) {
            return CompressionChoice::Plain;
        }
        ALL[usize::from(self.choice.load(Ordering::Relaxed))]
    }
}
