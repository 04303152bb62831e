//! Compares two texts line by line.

use similar::TextDiff;

/// Returns the lines that differ, marked with `-` or `+`, with up to two lines of context.
pub(crate) fn diff(old: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let diff = TextDiff::from_slices(&old, &new);
    let groups = diff.grouped_ops(AROUND).into_iter().map(|group| {
        let changes = group.iter().flat_map(|it| diff.iter_changes(it));
        changes
            .map(|it| format!("{} {}", it.tag(), it.value()).trim_end().to_owned() + "\n")
            .collect::<String>()
    });
    Vec::from_iter(groups).join("  ..\n")
}

/// Number of context lines before and after a difference.
const AROUND: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_differs_is_shown_with_what_is_around() {
        for (old, new, expected) in [
            ("a\nb\n", "a\nb\n", ""),
            ("", "a\n\nb\n", "+ a\n+\n+ b\n"),
            ("a\n", "", "- a\n"),
            (
                "1\n2\n3\n4\n5\n6\n7\n8\n9\n",
                "1\n2\n3\nx\n5\n6\n7\n8\n",
                "  2\n  3\n- 4\n+ x\n  5\n  6\n  7\n  8\n- 9\n",
            ),
            (
                "1\n2\n3\n4\n5\n6\n7\n8\n",
                "0\n1\n2\n3\n4\n5\n6\n7\n8\n9\n",
                "+ 0\n  1\n  2\n  ..\n  7\n  8\n+ 9\n",
            ),
        ] {
            assert_eq!(diff(old, new), expected);
        }
    }
}
