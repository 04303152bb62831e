//! Reads and writes the list of services in an announcement.

/// Returns the names in a list, and whether the server has further services.
pub(super) fn parse(text: &str) -> Option<(Vec<String>, bool)> {
    let names = text
        .strip_suffix(MORE)
        .unwrap_or(text)
        .split_terminator(',');
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"._".contains(&it))
    };
    let names = names.map(|name| is_name(name).then(|| name.to_owned()));
    Some((names.collect::<Option<_>>()?, text.ends_with(MORE)))
}

/// Lists the services for an announcement, each followed by a comma.
pub(super) fn list<'a>(services: impl Iterator<Item = &'a str>) -> String {
    let (mut text, mut end) = (String::new(), "");
    for name in services.filter(|name| !name.starts_with("grpc.reflection.")) {
        if text.len() + name.len() < MAX_LIST_BYTES {
            text = text + name + ",";
        } else {
            end = MORE;
        }
    }
    text + end
}

/// A string in a TXT record has at most 255 bytes, including its name.
const MAX_LIST_BYTES: usize = 240;

/// End of a list that is incomplete.
pub(super) const MORE: &str = "+";
