//! [`StoreId`]: identifies the data folder of a member.

use std::{fmt, str::FromStr};

use crate::{platform::seeded, random::random};

/// Random id that a data folder gets when it is created. A member whose folder was lost gets a new folder, and thus a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StoreId([u8; 16]);

impl StoreId {
    /// Creates a random id.
    pub(super) fn new() -> Self {
        let random = || seeded().unwrap_or_else(random);
        Self((u128::from(random()) << 64 | u128::from(random())).to_be_bytes())
    }

    /// Returns the bytes of the id.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }
}

impl From<[u8; 16]> for StoreId {
    fn from(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }
}

/// Writes 32 hexadecimal digits.
impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for StoreId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = u128::from_str_radix(text, 16)
            .ok()
            .filter(|_| text.len() == 32 && !text.starts_with('+'));
        let id = id.ok_or_else(|| {
            format!("{text:?} is not the id of a data folder, which has 32 hexadecimal digits")
        })?;
        Ok(Self(id.to_be_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_can_be_written_and_parsed() {
        let id = StoreId::new();
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_ne!(id, StoreId::new());
        for wrong in [
            "",
            "12",
            "+123456789012345678901234567890a",
            &"g".repeat(32),
        ] {
            wrong.parse::<StoreId>().unwrap_err();
        }
    }
}
