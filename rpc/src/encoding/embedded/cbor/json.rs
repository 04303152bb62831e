//! Converts between CBOR and the text of JSON, for the markers of serde_json and for `Json<T>`. A program can meet markers without
//! having serde_json itself.

use std::fmt::Write as _;

use serde::Serialize as _;

use super::{
    head::{ARRAY, BREAK, FALSE, INDEFINITE, MAP, NULL, TRUE},
    scan::{Item, Result, Scanner, deeper},
    write::Writer,
};
use crate::encoding::DecodeError;

/// Replaces each marker by the value that it stands for.
pub(super) fn without_markers(bytes: &[u8]) -> Result<Vec<u8>> {
    let (mut input, mut out) = (Scanner::new(bytes), Vec::new());
    while input.at() > 0 {
        let before = input;
        if let Some(text) = input.marker() {
            out.append(&mut parse(text)?);
            continue;
        }
        if !input.eat(BREAK) {
            input.item()?;
        }
        out.extend_from_slice(&before.rest[..before.at() - input.at()]);
    }
    Ok(out)
}

/// Returns whether JSON has this text as the key for an integer or `bool`.
#[inline]
pub(super) fn is_spelled(key: &str) -> bool {
    matches!(key, "true" | "false")
        || key.starts_with(|it: char| it == '-' || it.is_ascii_digit())
            && matches!(Item::number(key), Some(it @ (Item::Unsigned(_) | Item::Negative(_))) if it.text().is_some_and(|it| it == key))
}

/// Appends the next item, with each such key as its integer or `bool`.
pub(super) fn unspell(input: &mut Scanner<'_>, depth: u32, out: &mut Vec<u8>) -> Result<()> {
    let before = *input;
    let item = input.item()?;
    out.extend_from_slice(&before.rest[..before.at() - input.at()]);
    let (mut left, is_map) = match item {
        Item::Some | Item::Tag(_) => (Some(1), false),
        Item::List(left) => (left, false),
        Item::Map(left) => (left, true),
        _ => return Ok(()),
    };
    let (depth, has_break) = (deeper(depth)?, left.is_none());
    while input.has_next(&mut left) {
        if is_map {
            let mut after = *input;
            match after.item()? {
                Item::Text(key) if is_spelled(&key) => {
                    out.append(&mut parse(&key)?);
                    *input = after;
                }
                _ => unspell(input, depth, out)?,
            }
        }
        unspell(input, depth, out)?;
    }
    out.extend(has_break.then_some(BREAK));
    Ok(())
}

/// Converts JSON to CBOR token by token, without a look at the separators.
pub(super) fn parse(mut text: &str) -> Result<Vec<u8>> {
    let is_separator = |it: char| it.is_ascii_whitespace() || matches!(it, ',' | ':');
    let mut out = <Writer>::default();
    loop {
        text = text.trim_start_matches(is_separator);
        let len = match text.bytes().next() {
            None => break,
            Some(b'[' | b'{' | b']' | b'}' | b'"') => 1,
            _ => text
                .find(|it| is_separator(it) || matches!(it, ']' | '}'))
                .unwrap_or(text.len()),
        };
        let token;
        (token, text) = text.split_at(len);
        match token {
            "[" => out.bytes.push(ARRAY | INDEFINITE),
            "{" => out.bytes.push(MAP | INDEFINITE),
            "]" | "}" => out.bytes.push(BREAK),
            "null" => out.bytes.push(NULL),
            "true" => out.bytes.push(TRUE),
            "false" => out.bytes.push(FALSE),
            "\"" => {
                let string = unescape(&mut text).ok_or_else(invalid)?;
                string.serialize(&mut out).map_err(|_| invalid())?;
            }
            _ => match Item::number(token) {
                Some(Item::Unsigned(number)) => number.serialize(&mut out),
                Some(Item::Negative(number)) => (!(number as i128)).serialize(&mut out),
                Some(Item::Double(number)) => number.serialize(&mut out),
                _ => return Err(invalid()),
            }
            .map_err(|_| invalid())?,
        }
    }
    let mut whole = Scanner::new(&out.bytes);
    whole.skip()?;
    (whole.at() == 0).then_some(out.bytes).ok_or_else(invalid)
}

/// Reads the rest of a string after its first quote.
fn unescape(text: &mut &str) -> Option<String> {
    let mut string = String::new();
    loop {
        let (plain, rest) = text.split_at(text.find(['"', '\\'])?);
        string.push_str(plain);
        *text = rest;
        // A character can take two escapes.
        let mut units = Vec::new();
        while let Some(rest) = text.strip_prefix("\\u") {
            units.push(u16::from_str_radix(rest.get(..4)?, 16).ok()?);
            *text = &rest[4..];
        }
        string.push_str(&String::from_utf16_lossy(&units));
        if let Some(rest) = text.strip_prefix('"') {
            *text = rest;
            return Some(string);
        }
        if let Some(rest) = text.strip_prefix('\\') {
            string.push(ESCAPES.iter().find(|it| rest.starts_with(it.0))?.1);
            *text = &rest[1..];
        }
    }
}

/// Appends the next item as serde_json would have written it.
pub(super) fn print(input: &mut Scanner<'_>, depth: u32, out: &mut String) -> Result<()> {
    if let Some(text) = input.marker() {
        out.push_str(text);
        return Ok(());
    }
    let item = input.item()?;
    let is_map = matches!(item, Item::Map(_));
    match item {
        Item::Null => out.push_str("null"),
        Item::Some => print(input, deeper(depth)?, out)?,
        Item::Text(text) => quote(&text, out),
        Item::Bytes(bytes) => out.push_str(&format!("{bytes:?}").replace(' ', "")),
        Item::List(mut left) | Item::Map(mut left) => {
            out.push(if is_map { '{' } else { '[' });
            let start = out.len();
            while input.has_next(&mut left) {
                if out.len() > start {
                    out.push(',');
                }
                if is_map {
                    quote(&input.item()?.text().ok_or_else(no_json)?, out);
                    out.push(':');
                }
                print(input, deeper(depth)?, out)?;
            }
            out.push(if is_map { '}' } else { ']' });
        }
        scalar => out.push_str(&scalar.text().ok_or_else(no_json)?),
    }
    Ok(())
}

fn quote(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match ESCAPES
            .iter()
            .find(|it| it.1 == character && character != '/')
        {
            Some((letter, _)) => out.extend(['\\', *letter]),
            None if character < ' ' => _ = write!(out, "\\u{:04x}", u32::from(character)),
            None => out.push(character),
        }
    }
    out.push('"');
}

fn invalid() -> DecodeError {
    DecodeError::malformed("a text in JSON is invalid, or has a number that is out of range")
}

fn no_json() -> DecodeError {
    DecodeError::malformed("a `RawValue` cannot hold a value that JSON lacks, such as NaN")
}

/// The letters after a backslash, and the characters that they stand for.
const ESCAPES: [(char, char); 8] = [
    ('"', '"'),
    ('\\', '\\'),
    ('/', '/'),
    ('b', '\x08'),
    ('f', '\x0c'),
    ('n', '\n'),
    ('r', '\r'),
    ('t', '\t'),
];
