//! Checks the sources of all shipped programs: an event prints text as it is only if the text cannot
//! contain a line break.
//!
//! `tracing` escapes strings and fields with `?`. It does not escape fields with `%` and values within
//! the message. `OneLine` must be written in the event itself, where this check can see it.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    fs,
    path::{Path, PathBuf},
};

use proc_macro2::{TokenStream, TokenTree};

/// Values whose type escapes text of others or contains none: peers, keys, statuses, roles, hashes
/// and the checked names of machines.
const HARMLESS: [&str; 15] = [
    "address",
    "connection.peer",
    "id.name",
    "key",
    "link.peer()",
    "needed",
    "of.name",
    "peer",
    "self.hash",
    "self.id.name",
    "self.link.peer()",
    "self.peer",
    "state.link.peer()",
    "status",
    "status.code()",
];

#[test]
fn events_print_text_of_others_on_one_line() {
    let mut wrong = printed_by_programs();
    assert!(wrong.len() > 50, "only {} values were found", wrong.len());
    wrong.retain(|(_, value)| !is_harmless(value));
    assert!(
        wrong.is_empty(),
        "these events may print a line break of a peer or user; use `?`, or `OneLine(&..)` of `blixard_rpc::status`: {wrong:#?}"
    );
}

#[test]
fn removing_any_escaping_is_noticed() {
    let mut escaped = 0;
    for (file, value) in printed_by_programs() {
        if let Some(inner) = value.strip_prefix("OneLine(") {
            let bare = inner.trim_start_matches('&').strip_suffix(')').unwrap();
            assert!(
                !is_harmless(bare),
                "{file:?}: rename `{bare}`, which passes without escaping"
            );
            escaped += 1;
        }
    }
    assert!(escaped > 40, "only {escaped} values were found");
}

/// The event would still pass if the escaping were removed from such a variable.
#[test]
fn no_harmless_name_relies_on_earlier_escaping() {
    for (file, value) in printed_by_programs() {
        let source = fs::read_to_string(&file).unwrap();
        for statement in source.split("let ").skip(1) {
            let statement = statement.split([';', '{']).next().unwrap();
            let (pattern, bound) = statement.split_once('=').unwrap_or_default();
            let mut names = pattern.split(|c: char| !c.is_alphanumeric() && c != '_');
            assert!(
                !(bound.contains("OneLine") && names.any(|it| it == value)),
                "{file:?}: move the escaping of `{value}` into its event"
            );
        }
    }
}

#[test]
fn values_in_all_places_of_an_event_are_found() {
    for (source, expected) in [
        ("tracing::warn!(peer = %a.b(), %c, ?d, e)", "a.b() c"),
        (
            r#"warn!(kind = "{a}", f = %OneLine(&g), "100 %")"#,
            "OneLine(&g)",
        ),
        (r#"info!("\"{h}\", {i:?} {{j}} {k:>4}")"#, "h k"),
        (
            r#"error!("{} {:?} {}", a(1, 2), b, OneLine(c),)"#,
            "a(1,2) OneLine(c)",
        ),
        (r#"debug!("{1} {peer}", a, b, peer = text)"#, "b text"),
        (
            r#"fn f() { event!(target: "t", LEVEL, a = field::display(b), r"{c}") }"#,
            "field::display(b) c",
        ),
        (
            r#"info!(a = format_args!("{b}"))"#,
            r#"format_args!("{b}")"#,
        ),
        (
            r#"info_span!("name", %a); println!("{b}") // warn!(%c)"#,
            "a",
        ),
    ] {
        assert_eq!(
            printed(source.parse().unwrap()).join(" "),
            expected,
            "{source}"
        );
    }
}

fn is_harmless(value: &str) -> bool {
    HARMLESS.contains(&value) || value.starts_with("OneLine(")
}

/// Returns the values that the shipped programs print as they are, each with its file.
fn printed_by_programs() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut open: Vec<_> = ["rpc", "services", "raft-transport", "node", "cli"]
        .map(|package| root.join(package).join("src"))
        .into();
    let mut found = Vec::new();
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
        } else if path.extension().is_some_and(|it| it == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            if source.contains("tracing") {
                let values = printed(source.parse().unwrap());
                found.extend(values.into_iter().map(|it| (path.clone(), it)));
            }
        }
    }
    found
}

/// Returns the values that the events and spans in `source` print as they are.
fn printed(source: TokenStream) -> Vec<String> {
    const MACROS: [&str; 7] = ["error", "warn", "info", "debug", "trace", "event", "span"];
    let trees: Vec<_> = source.into_iter().collect();
    let mut found = Vec::new();
    for (at, tree) in trees.iter().enumerate() {
        let TokenTree::Group(group) = tree else {
            continue;
        };
        let is_event = matches!(&trees[..at], [.., TokenTree::Ident(name), bang]
            if is(bang, '!') && MACROS.contains(&name.to_string().trim_end_matches("_span")));
        found.extend(if is_event {
            printed_by_event(group.stream())
        } else {
            printed(group.stream())
        });
    }
    found
}

fn printed_by_event(event: TokenStream) -> Vec<String> {
    let trees: Vec<_> = event.into_iter().collect();
    let arguments: Vec<_> = trees.split(|it| is(it, ',')).collect();
    let mut found = Vec::new();
    for (at, argument) in arguments.iter().enumerate() {
        let (_, value) = name_and_value(argument);
        if let [TokenTree::Literal(message)] = argument {
            found.extend(printed_by_message(
                &message.to_string(),
                &arguments[at + 1..],
            ));
        } else if let Some(value) = value.strip_prefix('%') {
            found.push(value.to_owned());
        } else if ["display(", "format_args!"]
            .iter()
            .any(|it| value.contains(it))
        {
            found.push(value);
        }
    }
    found
}

fn printed_by_message(message: &str, arguments: &[&[TokenTree]]) -> Vec<String> {
    let arguments: Vec<_> = arguments.iter().map(|it| name_and_value(it)).collect();
    let (mut in_order, mut found) = (arguments.iter(), Vec::new());
    for rest in message.replace("{{", "").split('{').skip(1) {
        let (placeholder, _) = rest.split_once('}').unwrap();
        let (name, format) = placeholder.split_once(':').unwrap_or((placeholder, ""));
        let argument = match name.parse::<usize>() {
            Ok(position) => arguments.get(position),
            Err(_) if name.is_empty() => in_order.next(),
            Err(_) => arguments.iter().find(|it| it.0 == name),
        };
        if format != "?" {
            found.push(argument.map_or(name, |it| &it.1).to_owned());
        }
    }
    found
}

/// Splits `name = value`, and removes all spaces. The name is empty if the argument has none.
fn name_and_value(argument: &[TokenTree]) -> (String, String) {
    let text = |trees: &[TokenTree]| {
        trees
            .iter()
            .map(|it| it.to_string().replace(' ', ""))
            .collect()
    };
    match argument.iter().position(|it| is(it, '=')) {
        Some(at) => (text(&argument[..at]), text(&argument[at + 1..])),
        None => (String::new(), text(argument)),
    }
}

fn is(tree: &TokenTree, punctuation: char) -> bool {
    matches!(tree, TokenTree::Punct(it) if it.as_char() == punctuation)
}
