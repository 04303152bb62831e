//! [`PeersError`]: the mistakes in a file of roles.

use std::{error::Error, fmt};

use blixard_rpc::status::OneLine;

/// All mistakes in a file of roles, one per line. Each line contains the position, the invalid value and the allowed
/// values.
#[derive(Clone, PartialEq, Eq)]
pub struct PeersError(pub(super) Vec<String>);

impl fmt::Display for PeersError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, mistake) in self.0.iter().enumerate() {
            let separator = if at > 0 { "\n" } else { "" };
            write!(f, "{separator}{}", OneLine(mistake))?;
        }
        Ok(())
    }
}

/// Formats the error like `Display`, so that the message is readable when `main` returns the error.
impl fmt::Debug for PeersError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for PeersError {}
