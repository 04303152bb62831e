//! The oldest release of a node that the commands operate.

use blixard_rpc::{Result, Status, status::OneLine};

/// Refuses a member whose release lacks guards on which the commands rely.
pub(super) fn check_release(id: u64, version: &str) -> Result<()> {
    if is_supported(version) {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "node {id} runs {}: first upgrade all nodes to 0.2.0, with the command line of that release; nothing was changed",
        OneLine(version)
    )))
}

fn is_supported(version: &str) -> bool {
    let numbers = version.split(['.', '+', '-']).take(3);
    let numbers: Result<Vec<u32>, _> = numbers.map(str::parse).collect();
    numbers.is_ok_and(|numbers| numbers[..] >= OLDEST_RELEASE[..])
}

const OLDEST_RELEASE: [u32; 3] = [0, 2, 0];

#[cfg(test)]
mod tests {
    use super::is_supported;

    #[test]
    fn releases_before_the_oldest_and_unknown_ones_are_refused() {
        for version in [
            "0.2.0",
            "0.2.0+ad0ddcd000",
            "0.2.1-rc.1",
            "0.10.0",
            "1.0.0",
            crate::VERSION,
        ] {
            assert!(is_supported(version), "{version}");
        }
        for version in ["0.1.2+9f307b3e00", "0.1.10", "0.1.0", "0.2", "", "newest"] {
            assert!(!is_supported(version), "{version}");
        }
    }
}
