//! Parses every command that a page, a help text, a message or an alert quotes.
//!
//! A command on a line of its own must be complete. A command in backticks may leave out required
//! arguments, as `node join` does. Words in capitals or braces are placeholders.

use std::{fs, path::Path};

use blixard_harness::tools::root;
use clap::error::{ContextKind, ErrorKind};

#[test]
fn every_quoted_command_can_be_parsed() {
    let (mut count, mut wrong) = (0, Vec::new());
    visit(root(), &mut |path| {
        let text = fs::read_to_string(path).unwrap();
        for (command, result) in check(&text, path.extension().unwrap() == "md") {
            count += 1;
            if let Err(error) = result {
                wrong.push(format!("{}: {command}: {error}", path.display()));
            }
        }
    });
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(count > 250, "only {count} commands were found");
}

#[test]
fn mistakes_in_quoted_commands_are_found() {
    for (text, is_page) in [
        ("Run `node members ls`.", true),
        ("Run `blixard vm\nlist`.", true),
        ("Run `vm ls|erase`.", true),
        ("Run `node token --lost`.", true),
        ("```sh\nsudo blixard node run  # no file\n```", true),
        ("```console\n$ blixard member lead one\n```", true),
        ("\"run `member \\\n    replace {id} --now`\"", false),
        (r#""Examples:\n  blixard kv get\n""#, false),
        (r#""Next:\n  node begin {folder} {file}""#, false),
    ] {
        let found = check(text, is_page);
        assert!(found.iter().any(|it| it.1.is_err()), "{text}: {found:?}");
    }
}

/// Visits the pages, the alerts, the service file and the sources, but no tests and no build output.
fn visit(folder: &Path, found: &mut impl FnMut(&Path)) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if name.starts_with('.') || ["target", "tests"].contains(&&*name) {
            continue;
        }
        if path.is_dir() {
            visit(&path, found);
        } else if [".md", ".rs", ".yml", ".service"]
            .iter()
            .any(|it| name.ends_with(it))
        {
            found(&path);
        }
    }
}

/// Returns the commands in a text, each with the result of parsing it.
fn check(text: &str, is_page: bool) -> Vec<(String, Result<(), String>)> {
    let (spans, lines) = if is_page {
        in_page(text)
    } else {
        in_source(text)
    };
    let spans = spans.into_iter().map(|it| (it, false));
    let all = spans.chain(lines.into_iter().map(|it| (it, true)));
    all.filter_map(|(text, is_complete)| {
        let command = as_command(&text)?;
        let result = parse(&command, is_complete);
        Some((command, result))
    })
    .collect()
}

/// Returns the texts in backticks, and the lines of code blocks.
fn in_page(text: &str) -> (Vec<String>, Vec<String>) {
    let prose = text.split("```").step_by(2);
    let spans = prose.flat_map(|it| it.split('`').skip(1).step_by(2));
    let blocks = text.split("```").skip(1).step_by(2);
    let blocks: String = blocks.map(|it| it.replace("\\\n", " ")).collect();
    // Other lines are output, or commands of other programs such as Node.js.
    let lines = blocks.lines().filter(|it| it.contains("blixard "));
    (
        spans.map(|it| it.replace("\\|", "|")).collect(),
        lines.map(str::to_owned).collect(),
    )
}

/// Returns the texts in backticks, and the indented lines of help texts and messages.
fn in_source(text: &str) -> (Vec<String>, Vec<String>) {
    let joined = text
        .replace("\\\n", " ")
        .replace("///", " ")
        .replace("//!", " ");
    // Sources also have backticks without a partner. A closing one is followed by a space or a mark.
    let spans = joined.split('`').skip(1);
    let spans = spans.filter(|it| !it.starts_with(char::is_whitespace));
    let escaped = text.split("\\n  ").skip(1).map(|rest| {
        let line = rest.lines().next().unwrap_or_default();
        without_end_of_literal(line.split("\\n").next().unwrap())
    });
    let is_example = |it: &&str| it.starts_with("  blixard ");
    let examples = text.lines().filter(is_example).map(without_end_of_literal);
    (
        spans.map(str::to_owned).collect(),
        // Lines of usage are no commands.
        escaped
            .chain(examples)
            .filter(|it| !it.contains("[OPTIONS]"))
            .collect(),
    )
}

/// Returns a line of a string literal. A quotation mark without a partner ends the literal.
fn without_end_of_literal(line: &str) -> String {
    let mut line = line.replace("\\\"", "\"");
    if line.matches('"').count() % 2 == 1 {
        line.truncate(line.rfind('"').unwrap());
    }
    line
}

/// Returns the text as a command line of `blixard`, unless the text is something else.
fn as_command(text: &str) -> Option<String> {
    let words = text.split_whitespace();
    let words: Vec<_> = words.skip_while(|it| ["$", "sudo"].contains(it)).collect();
    let is_word = |word: &str| word.starts_with(|c: char| c.is_ascii_lowercase() || c == '-');
    match words[..] {
        ["blixard", next, ..] if is_word(next) => Some(words.join(" ")),
        ["node" | "member" | "vm" | "image" | "kv", next, ..] if is_word(next) => {
            Some(format!("blixard {}", words.join(" ")))
        }
        _ => None,
    }
}

fn parse(command: &str, is_complete: bool) -> Result<(), String> {
    let words = shlex::split(command).ok_or("a quote is not closed")?;
    let is_shell =
        |word: &str| word == "|" || word.trim_start_matches('2').starts_with(['&', '<', '>']);
    let mut lines = vec![Vec::new()];
    for word in words.iter().take_while(|it| !is_shell(it)) {
        let word = word.trim_matches(['[', ']']).trim_end_matches("..");
        let is_capitals = word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase());
        let is_placeholder = is_capitals || word.starts_with('{') && word.ends_with('}');
        // A number is valid as an id, a name and a path.
        let choices = if is_placeholder { "2" } else { word };
        if !choices.is_empty() {
            let longer = |choice| {
                lines
                    .iter()
                    .map(move |it| [it.clone(), vec![choice]].concat())
            };
            lines = choices.split('|').flat_map(longer).collect();
        }
    }
    for line in lines {
        let Err(error) = blixard::check_arguments(&line) else {
            continue;
        };
        let is_short = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => continue,
            // A placeholder or a variable where a key or an address is needed.
            ErrorKind::ValueValidation if refuses_placeholder(&error) => {
                continue;
            }
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
            // An option without its value.
            ErrorKind::InvalidValue => error.to_string().contains("a value is required"),
            _ => false,
        };
        if is_complete || !is_short {
            return Err(error.to_string().lines().next().unwrap().to_owned());
        }
    }
    Ok(())
}

fn refuses_placeholder(error: &clap::Error) -> bool {
    let value = error
        .get(ContextKind::InvalidValue)
        .map(ToString::to_string);
    value.is_some_and(|it| it.starts_with('$') || it.contains('=') && it == it.to_uppercase())
}
