//! Files of secret keys: their content, and who can read them.

use std::path::Path;

/// Returns a new key. In a simulation, the seed determines it.
#[cfg(feature = "iroh")]
pub(crate) fn generate() -> iroh::SecretKey {
    #[cfg(feature = "testing")]
    if super::simulated::Process::current().is_some() {
        return iroh::SecretKey::from_bytes(&[0; 32].map(|_| super::random_u64() as u8));
    }
    iroh::SecretKey::generate()
}

/// Reads the content of a file with an iroh key. Editors may have added white space or a byte order mark, or saved the text as UTF-16.
///
/// # Errors
/// Returns the expected content.
#[cfg(feature = "iroh")]
pub(crate) fn parse(content: &[u8]) -> Result<iroh::SecretKey, &'static str> {
    let (text, ..) = encoding_rs::UTF_8.decode(content);
    let key = text.trim().to_ascii_lowercase().parse();
    key.map_err(|_| "it holds no key; allowed are 64 hexadecimal digits, such as `openssl rand -hex 32` prints")
}

/// Checks that other users cannot read the file. Symbolic links are followed.
///
/// The group may read a file that belongs to root, because a daemon without privileges reads a key of the system, or a mounted secret of
/// Kubernetes, in this way. PostgreSQL has the same rule.
///
/// # Errors
/// Returns the reason, with the command that removes it.
#[cfg(unix)]
pub(crate) fn check(path: &Path) -> Result<(), String> {
    use std::os::unix::fs::MetadataExt as _;

    let Ok(found) = path.metadata() else {
        // The key was read before. The file has been removed since.
        return Ok(());
    };
    if found.is_file() && !is_private(found.uid(), found.mode()) {
        return Err(format!(
            "other users can access this secret key: run `chmod 600 {}`, or set the mode of a mounted secret to 0440",
            path.display()
        ));
    }
    Ok(())
}

/// Other systems have no permissions of this kind.
#[cfg(not(unix))]
#[allow(
    clippy::unnecessary_wraps,
    reason = "the files of other systems are not checked"
)]
pub(crate) fn check(_: &Path) -> Result<(), String> {
    Ok(())
}

#[cfg(unix)]
const fn is_private(owner: u32, mode: u32) -> bool {
    const ROOT: u32 = 0;
    let forbidden = if owner == ROOT { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::is_private;

    #[test]
    fn only_the_owner_or_the_group_of_root_can_read_a_key() {
        for (owner, mode, expected) in [
            (1000, 0o100_600, true),
            (1000, 0o100_400, true),
            (1000, 0o100_640, false),
            (1000, 0o100_604, false),
            (1000, 0o100_644, false),
            (0, 0o100_600, true),
            (0, 0o100_440, true),
            (0, 0o100_640, true),
            (0, 0o100_660, false),
            (0, 0o100_644, false),
            (0, 0o100_444, false),
        ] {
            assert_eq!(is_private(owner, mode), expected, "{owner} {mode:o}");
        }
    }
}
