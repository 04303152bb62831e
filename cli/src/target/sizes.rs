//! [`SizeArgs`]: the limits of a command for messages and metadata.

use std::ops::RangeInclusive;

use blixard_rpc::SizeLimits;
use clap::Args;

#[derive(Args, Debug)]
pub(crate) struct SizeArgs {
    /// Limit for a message, such as 67108864 or 64MiB [default: 10MiB; 256MiB for proxy and expose]
    #[arg(long, visible_alias = "max-msg-sz", value_name = "SIZE", value_parser = message, help_heading = "Connection")]
    max_message_bytes: Option<usize>,
    /// Limit for the metadata of a call [default: 8KiB; 128KiB for proxy and expose]
    #[arg(long, value_name = "SIZE", value_parser = metadata, help_heading = "Connection")]
    max_metadata_bytes: Option<usize>,
}

#[derive(Args, Debug)]
pub(crate) struct BufferArgs {
    /// Limit for the memory of all waiting requests, and for that of all unread responses
    #[arg(long, value_name = "SIZE", default_value = "4GiB", value_parser = buffer, help_heading = "Connection")]
    pub(crate) max_buffer_bytes: usize,
}

impl SizeArgs {
    /// Returns the limits of a command that makes calls.
    pub(crate) fn of_client(&self) -> SizeLimits {
        self.or(SizeLimits::new())
    }

    /// Returns the limits of a command that forwards calls. Their ends have limits of their own.
    pub(crate) fn of_tunnel(&self) -> SizeLimits {
        self.or(SizeLimits::HIGHEST.max_message_bytes(256 << 20))
    }

    fn or(&self, default: SizeLimits) -> SizeLimits {
        default
            .max_message_bytes(
                self.max_message_bytes
                    .unwrap_or_else(|| default.message_bytes()),
            )
            .max_metadata_bytes(
                self.max_metadata_bytes
                    .unwrap_or_else(|| default.metadata_bytes()),
            )
    }
}

fn buffer(text: &str) -> Result<usize, &'static str> {
    let bytes = crate::size::parse(text).filter(|bytes| *bytes >= 1 << 20);
    let bytes = bytes.ok_or("expected a size of at least 1MiB, such as 8GiB")?;
    Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
}

fn message(text: &str) -> Result<usize, &'static str> {
    // Scripts for grpcurl pass 2147483647 for "no limit".
    parse(text, 1..=i32::MAX as usize).ok_or("expected a size from 1 to 1GiB, such as 64MiB")
}

fn metadata(text: &str) -> Result<usize, &'static str> {
    let allowed = SizeLimits::new().metadata_bytes()..=SizeLimits::HIGHEST.metadata_bytes();
    parse(text, allowed).ok_or("expected a size from 8KiB to 128KiB")
}

fn parse(text: &str, allowed: RangeInclusive<usize>) -> Option<usize> {
    crate::size::parse(text)?
        .try_into()
        .ok()
        .filter(|it| allowed.contains(it))
}
