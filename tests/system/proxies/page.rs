//! Reads configurations from docs/PROXIES.md, and replaces their addresses.

use std::fs;

use crate::proxies::tools::root;

/// Returns the code block of docs/PROXIES.md that starts with the comment `# {name}`.
pub(crate) fn block(name: &str) -> String {
    let page = fs::read_to_string(root().join("docs/PROXIES.md")).unwrap();
    let blocks = page.split("\n```").skip(1).step_by(2);
    let mut found = blocks.filter_map(|block| {
        let (_language, text) = block.split_once('\n')?;
        text.starts_with(&format!("# {name}"))
            .then(|| text.to_owned())
    });
    found
        .next()
        .unwrap_or_else(|| panic!("docs/PROXIES.md has no block that begins with `# {name}`"))
}

/// Returns a configuration after these replacements.
pub(crate) fn replaced(mut text: String, replacements: &[(&str, String)]) -> String {
    for (from, to) in replacements {
        assert!(text.contains(from), "`{from}` is not in\n{text}");
        text = text.replace(from, to);
    }
    text
}
