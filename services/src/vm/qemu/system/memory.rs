//! The memory that the node may use: that of the host, or the limit of its control group.

use std::{fs, path::Path};

/// Returns the memory of the node in bytes. Machines run in the control group of the daemon, so they share its limit.
pub(crate) fn memory_bytes() -> u64 {
    // Unlike `/proc/meminfo`, the system call is available with `ProcSubset=pid`.
    let info = rustix::system::sysinfo();
    #[allow(
        clippy::useless_conversion,
        reason = "the type has 32 bits on some targets"
    )]
    let host = u64::from(info.totalram).saturating_mul(info.mem_unit.into());
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = lowest_limit(&groups, |path| fs::read_to_string(path).ok());
    limit.map_or(host, |limit| limit.min(host))
}

/// Returns the lowest limit of the groups of a process and of their ancestors. `groups` is the content of `/proc/self/cgroup`.
///
/// A container may see its own group at the root of the hierarchy, whatever path `groups` names. The root is an ancestor of every path.
fn lowest_limit(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = if controllers.is_empty() {
            ("/sys/fs/cgroup", "memory.max")
        } else if controllers.split(',').any(|it| it == "memory") {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        } else {
            return None;
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let texts = groups.filter_map(|group| read(&Path::new(root).join(group).join(file)));
        // A group without a limit contains `max`.
        texts.filter_map(|text| text.trim().parse().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_applies() {
        let check = |groups: &str, files: &[(&str, &str)], expected: Option<u64>| {
            let read = |path: &Path| {
                let name = path.strip_prefix("/sys/fs/cgroup").unwrap();
                let file = files.iter().find(|it| Path::new(it.0) == name)?;
                Some(format!("{}\n", file.1))
            };
            assert_eq!(lowest_limit(groups, read), expected, "{groups} {files:?}");
        };
        let (own, parent) = ("a/b/memory.max", "a/memory.max");
        check("0::/a/b\n", &[(own, "max"), (parent, "max")], None);
        check("0::/a/b\n", &[(own, "5"), (parent, "7")], Some(5));
        check("0::/a/b\n", &[(own, "max"), (parent, "7")], Some(7));
        check("0::/c\n", &[(own, "5")], None);
        check("0::/\n", &[("memory.max", "3")], Some(3));
        let first = "5:cpu:/c\n4:hugetlb,memory:/a/b\n0::/\n";
        check(first, &[("memory/a/memory.limit_in_bytes", "9")], Some(9));
        check(first, &[("memory/memory.limit_in_bytes", "8")], Some(8));
        check(first, &[("memory/c/memory.limit_in_bytes", "1")], None);
        check("", &[("memory.max", "3")], None);
    }
}
