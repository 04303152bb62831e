//! [`Family`]: a metric in the text format of Prometheus.

use std::fmt::{self, Display, Write};

/// Writes a metric and its series in the [text format of Prometheus](https://prometheus.io/docs/instrumenting/exposition_formats/). Use it
/// to append further metrics to the output of [`Metrics::render`](super::Metrics::render).
///
/// ```
/// use blixard_rpc::observe::Family;
///
/// let mut text = String::new();
/// let mut machines = Family::gauge(&mut text, "node_machines", "Machines, by state.");
/// machines.put(&[("state", &"running")], 3);
/// assert_eq!(text, "# HELP node_machines Machines, by state.\n# TYPE node_machines gauge\nnode_machines{state=\"running\"} 3\n");
/// ```
#[derive(Debug)]
pub struct Family<'a> {
    out: &'a mut String,
    name: &'a str,
}

impl Family<'_> {
    /// Begins a counter, whose values only increase.
    pub fn counter<'a>(out: &'a mut String, name: &'a str, help: &str) -> Family<'a> {
        Self::begin(out, name, "counter", help)
    }

    /// Begins a gauge, whose values can increase and decrease.
    pub fn gauge<'a>(out: &'a mut String, name: &'a str, help: &str) -> Family<'a> {
        Self::begin(out, name, "gauge", help)
    }

    pub(super) fn histogram<'a>(out: &'a mut String, name: &'a str, help: &str) -> Family<'a> {
        Self::begin(out, name, "histogram", help)
    }

    /// Writes a value with these labels.
    pub fn put(&mut self, labels: &[(&str, &dyn Display)], value: impl Display) {
        self.put_part("", labels, value);
    }

    /// Writes a value of one part of the metric, such as a bucket of a histogram.
    pub(super) fn put_part(
        &mut self,
        part: &str,
        labels: &[(&str, &dyn Display)],
        value: impl Display,
    ) {
        self.write(part, labels, value)
            .expect("a string takes all that is written");
    }

    fn begin<'a>(out: &'a mut String, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        out.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        Family { out, name }
    }

    fn write(
        &mut self,
        part: &str,
        labels: &[(&str, &dyn Display)],
        value: impl Display,
    ) -> fmt::Result {
        write!(self.out, "{}{part}", self.name)?;
        for (at, (label, value)) in labels.iter().enumerate() {
            write!(self.out, "{}{label}=\"", if at == 0 { '{' } else { ',' })?;
            write!(Escaped(self.out), "{value}")?;
            self.out.push('"');
        }
        let end = if labels.is_empty() { "" } else { "}" };
        writeln!(self.out, "{end} {value}")
    }
}

/// Escapes the value of a label.
struct Escaped<'a>(&'a mut String);

impl Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for char in text.chars() {
            match char {
                '\\' => self.0.push_str("\\\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str("\\n"),
                other => self.0.push(other),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_labels_are_escaped() {
        let mut out = String::new();
        let mut family = Family::counter(&mut out, "m", "What it is.");
        family.put(&[("a", &"a\\b"), ("b", &"c\"d\ne"), ("c", &7)], 1.5);
        family.put(&[], 2);
        let expected = "# HELP m What it is.\n# TYPE m counter\nm{a=\"a\\\\b\",b=\"c\\\"d\\ne\",c=\"7\"} 1.5\nm 2\n";
        assert_eq!(out, expected);
    }
}
