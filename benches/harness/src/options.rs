//! [`Options`]: the command line of a benchmark that consists of named parts.

use std::{collections::HashMap, fmt::Display, str::FromStr};

use crate::Outcome;

/// Options of a benchmark. `--only NAME,..` selects the parts whose names contain a `NAME`, and
/// `--list` prints the names of the parts and selects none.
#[derive(Debug)]
pub struct Options(HashMap<String, String>);

impl Options {
    /// Parses `args`. `own` lists the further options as a usage line shows them: `--quick` is a
    /// switch, and `--mib N` has a value.
    ///
    /// # Errors
    /// Fails if an option is unknown, a value is missing, or a name after `--only` matches no part.
    pub fn parse(
        args: &[impl AsRef<str>],
        parts: &[impl AsRef<str>],
        own: &[&str],
    ) -> Outcome<Self> {
        let options = Self::without_parts(args, &[&["--only NAME,..", "--list"], own].concat())?;
        let parts: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
        let is_unused = |name: &&str| !parts.iter().any(|part| part.contains(name));
        if options.has("--list") {
            println!("{}", parts.join("\n"));
        } else if let Some(name) = options.only().find(is_unused) {
            return Err(format!("--only {name} matches no part; --list prints the parts").into());
        }
        Ok(options)
    }

    /// Parses the `args` of a command that has neither `--only` nor `--list`.
    ///
    /// # Errors
    /// Fails if an option is not in `known`, or a value is missing.
    pub fn without_parts(args: &[impl AsRef<str>], known: &[&str]) -> Outcome<Self> {
        let mut options = Self(HashMap::new());
        // Cargo passes `--bench` to every benchmark.
        let mut args = args
            .iter()
            .map(AsRef::as_ref)
            .filter(|arg| *arg != "--bench");
        while let Some(arg) = args.next() {
            let usage = known.iter().find(|it| it.split(' ').next() == Some(arg));
            let usage = usage
                .ok_or_else(|| format!("unknown option {arg}; there are {}", known.join(", ")))?;
            let value = if usage.contains(' ') {
                args.next().ok_or_else(|| format!("expected {usage}"))?
            } else {
                ""
            };
            options.0.insert(arg.to_owned(), value.to_owned());
        }
        Ok(options)
    }

    /// Returns whether a part is selected.
    #[must_use]
    pub fn wants(&self, part: &str) -> bool {
        !self.has("--list") && self.only().any(|name| part.contains(name))
    }

    /// Returns whether an option was given.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the value of an option, if the option was given.
    ///
    /// # Errors
    /// Fails if the value cannot be parsed.
    pub fn value<T: FromStr<Err: Display>>(&self, name: &str) -> Outcome<Option<T>> {
        let value = self.0.get(name).map(|text| text.parse()).transpose();
        value.map_err(|error| format!("{name}: {error}").into())
    }

    /// Returns the names after `--only`. Without that option, returns the empty name, which every part contains.
    fn only(&self) -> impl Iterator<Item = &str> {
        self.0.get("--only").map_or("", String::as_str).split(',')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Outcome<Options> {
        let args: Vec<_> = line.split(' ').map(str::to_owned).collect();
        Options::parse(
            &args,
            &["start", "restart", "move"],
            &["--quick", "--mib N"],
        )
    }

    #[test]
    fn options_select_parts_and_set_values() {
        let options = parse("--only start --quick --mib 7 --bench").unwrap();
        assert!(options.wants("restart") && !options.wants("move") && options.has("--quick"));
        assert_eq!(options.value("--mib").unwrap(), Some(7));
        assert!(parse("--bench").unwrap().wants("move"));
        assert!(!parse("--list").unwrap().wants("move"));
    }

    #[test]
    fn several_names_select_the_parts_of_each() {
        let options = parse("--only move,restart").unwrap();
        assert!(options.wants("move") && options.wants("restart") && !options.wants("start"));
    }

    #[test]
    fn a_command_without_parts_has_only_its_own_options() {
        let parse = |arg| Options::without_parts(&[arg], &["--quick"]);
        assert!(parse("--quick").unwrap().has("--quick"));
        parse("--list").unwrap_err();
    }

    #[test]
    fn mistakes_are_reported() {
        for line in [
            "--fast",
            "--mib",
            "--mib --bench",
            "--only stop",
            "--only move,stop",
        ] {
            parse(line).unwrap_err();
        }
        parse("--mib many")
            .unwrap()
            .value::<u64>("--mib")
            .unwrap_err();
    }
}
