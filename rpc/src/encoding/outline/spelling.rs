//! The names of `.proto` files in outlines. They are compared without case and underscores, because Rust spells variants differently.

use super::model::{Name, Outline};

impl Outline {
    /// Returns the name of a member of a `.proto` file, and remembers the text. An empty text is an unknown name.
    pub(crate) fn imported_name(&mut self, text: &str) -> Name {
        if text.is_empty() {
            return Name::default();
        }
        // A Rust client with the same name may omit its text.
        self.name(text);
        let name = Name::of(&folded(text));
        self.texts.entry(name).or_insert_with(|| text.to_owned());
        name
    }
}

/// Returns the names that a `.proto` file can have for a member of the Rust type `owner`.
pub(super) fn spellings(text: &str, owner: &str) -> [Name; 2] {
    // The values of an enum within a message have no prefix, so the file may have lost a part of the variant's own name.
    let short = without_prefix(text, owner.rsplit('.').next().unwrap_or(owner));
    [text, short].map(|it| Name::of(&folded(it)))
}

/// Returns `DARK_BLUE` for the value `COLOR_DARK_BLUE` of the enum `Color`.
pub(crate) fn without_prefix<'a>(value: &'a str, of: &str) -> &'a str {
    let mut rest = value;
    for letter in folded(of).chars() {
        let is_letter = |it: char| it.eq_ignore_ascii_case(&letter);
        match rest.trim_start_matches('_').strip_prefix(is_letter) {
            Some(shorter) => rest = shorter,
            None => return value,
        }
    }
    rest.trim_start_matches('_')
}

fn folded(text: &str) -> String {
    text.replace('_', "").to_ascii_lowercase()
}
