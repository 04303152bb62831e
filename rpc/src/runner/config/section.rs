//! [`Section`]: reads the settings of a section, and collects all mistakes so that they can be reported together.

use std::{cell::RefCell, str::FromStr, time::Duration};

use super::{
    error::{ConfigError, Mistake},
    key::joined,
    tree::{Node, Setting, Tree},
};

/// Mistakes that were found so far.
#[derive(Default)]
pub(super) struct Mistakes(RefCell<Vec<Mistake>>);

impl Mistakes {
    pub(super) fn add(&self, origin: &str, what: String, why: String) {
        self.0.borrow_mut().push(Mistake {
            origin: origin.to_owned(),
            what,
            why,
        });
    }

    /// Returns all mistakes as one error.
    ///
    /// # Errors
    /// Fails if there are any mistakes.
    pub(super) fn none(self) -> Result<(), ConfigError> {
        let all = self.0.into_inner();
        if all.is_empty() {
            Ok(())
        } else {
            Err(ConfigError(all))
        }
    }
}

/// Section of a configuration. Each setting is taken once. Settings that remain at the end are reported as unknown.
pub(super) struct Section<'m> {
    path: Vec<String>,
    tree: Tree,
    origin: String,
    known: Vec<&'static str>,
    mistakes: &'m Mistakes,
}

impl<'m> Section<'m> {
    /// Creates the root section.
    pub(super) const fn new(tree: Tree, mistakes: &'m Mistakes) -> Self {
        Self {
            path: Vec::new(),
            tree,
            origin: String::new(),
            known: Vec::new(),
            mistakes,
        }
    }

    /// Returns whether the section contains no settings.
    pub(super) fn is_empty(&self) -> bool {
        self.tree.is_empty()
    }

    /// Returns a subsection, which is empty if it does not exist.
    pub(super) fn section(&mut self, key: &'static str) -> Self {
        self.known.push(key);
        let node = self.tree.remove(key);
        self.within(key, node)
    }

    /// Returns all subsections with their names.
    pub(super) fn sections(mut self) -> Vec<(String, Self)> {
        let tree = std::mem::take(&mut self.tree);
        tree.into_iter()
            .map(|(name, node)| {
                let section = self.within(&name, Some(node));
                (name, section)
            })
            .collect()
    }

    /// Takes a setting and parses it with `read`. Reports a mistake, and returns `None`, if the value is not allowed.
    pub(super) fn setting<T>(
        &mut self,
        key: &'static str,
        allowed: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let Setting {
            text,
            shown,
            origin,
        } = self.take(key, allowed)?;
        let value = read(&text);
        if value.is_none() {
            let what = format!("{} = {shown}", self.key(key));
            self.mistakes
                .add(&origin, what, format!("allowed is {allowed}"));
        }
        value
    }

    /// Takes a setting and parses it with [`FromStr`].
    pub(super) fn parsed<T: FromStr>(&mut self, key: &'static str, allowed: &str) -> Option<T> {
        self.setting(key, allowed, |text| text.parse().ok())
    }

    /// Takes a required setting. Reports a mistake if it is missing.
    pub(super) fn needed<T: FromStr>(&mut self, key: &'static str, allowed: &str) -> Option<T> {
        if !self.has(key) {
            self.known.push(key);
            self.missing(key, allowed);
            return None;
        }
        self.parsed(key, allowed)
    }

    /// Returns whether the section contains this key.
    pub(super) fn has(&self, key: &str) -> bool {
        self.tree.contains_key(key)
    }

    /// Takes a setting that has one of the values in `all`.
    pub(super) fn one_of<T: Copy>(&mut self, key: &'static str, all: &[(&str, T)]) -> Option<T> {
        self.setting(key, &any_of(all), |text| {
            // Modes say `dual` and services say `both`. Each setting accepts either word.
            let is_both = |word: &str| matches!(word, "dual" | "both");
            let mut all = all.iter();
            let found = all.find(|(name, _)| *name == text || is_both(name) && is_both(text));
            found.map(|(_, value)| *value)
        })
    }

    /// Takes a duration, such as `"150ms"`.
    pub(super) fn duration(&mut self, key: &'static str) -> Option<Duration> {
        self.setting(
            key,
            "a time of at least 1ms, such as \"150ms\", \"2s\", \"1m\" or \"1h\"",
            duration,
        )
    }

    /// Takes a number from 1 to `most`.
    pub(super) fn count(&mut self, key: &'static str, most: usize) -> Option<usize> {
        self.setting(key, &format!("a number from 1 to {most}"), |text| {
            text.parse()
                .ok()
                .filter(|number| (1..=most).contains(number))
        })
    }

    /// Reports a missing setting.
    pub(super) fn missing(&self, key: &str, allowed: &str) {
        let what = self.key(key);
        let why = format!("it is required, but missing; allowed is {allowed}");
        self.mistakes.add(&self.origin, what, why);
    }

    /// Reports a setting whose value contradicts another setting.
    pub(super) fn wrong(&self, key: &str, why: &str) {
        self.mistakes
            .add(&self.origin, self.key(key), why.to_owned());
    }

    /// Reports all remaining settings as unknown.
    pub(super) fn finish(mut self) {
        for (key, node) in std::mem::take(&mut self.tree) {
            let (origin, what) = match node {
                // The value may be a secret that belongs into a file.
                Node::Setting(setting) if key.ends_with("token") => {
                    (setting.origin, self.key(&key))
                }
                Node::Setting(setting) => {
                    let what = format!("{} = {}", self.key(&key), setting.shown);
                    (setting.origin, what)
                }
                Node::Section(_, origin) => (origin, format!("[{}]", self.key(&key))),
            };
            let known = self.known.join(", ");
            self.mistakes.add(
                &origin,
                what,
                format!("there is no such key; allowed are {known}"),
            );
        }
    }

    /// Returns the full name of a key of this section.
    pub(super) fn key(&self, key: &str) -> String {
        let mut path = self.path.clone();
        path.push(key.to_owned());
        joined(&path)
    }

    fn take(&mut self, key: &'static str, allowed: &str) -> Option<Setting> {
        self.known.push(key);
        match self.tree.remove(key)? {
            Node::Setting(setting) => Some(setting),
            Node::Section(_, origin) => {
                let what = format!("[{}]", self.key(key));
                self.mistakes.add(
                    &origin,
                    what,
                    format!("it is a section; allowed is {allowed}"),
                );
                None
            }
        }
    }

    fn within(&self, key: &str, node: Option<Node>) -> Self {
        let (tree, origin) = match node {
            None => (Tree::new(), self.origin.clone()),
            Some(Node::Section(tree, origin)) => (tree, origin),
            Some(Node::Setting(Setting { shown, origin, .. })) => {
                let what = format!("{} = {shown}", self.key(key));
                let why = format!("allowed is a section, [{}]", self.key(key));
                self.mistakes.add(&origin, what, why);
                (Tree::new(), origin)
            }
        };
        let mut path = self.path.clone();
        path.push(key.to_owned());
        Self {
            path,
            tree,
            origin,
            known: Vec::new(),
            mistakes: self.mistakes,
        }
    }
}

/// Description of an address, for mistakes.
pub(super) const ADDRESS: &str =
    "an IP address and a port, such as \"0.0.0.0:50051\" or \"[::]:0\"";

/// Description of a file, for mistakes.
pub(super) const FILE: &str = "the path of a file";

/// Lists the names as `"a", "b" or "c"`.
pub(super) fn any_of<T>(all: &[(&str, T)]) -> String {
    let names: Vec<String> = all.iter().map(|(name, _)| format!("{name:?}")).collect();
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} or {last}", rest.join(", ")),
        _ => names.join(""),
    }
}

/// Parses a duration that has a unit. In a file, `150` could mean milliseconds as well as seconds.
fn duration(text: &str) -> Option<Duration> {
    let has_unit = text.trim().parse::<f64>().is_err();
    crate::duration::parse(text).filter(|it| has_unit && it.as_millis() > 0)
}
