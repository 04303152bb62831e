//! Formats the answers of inspection as tables and as JSON.

use std::{
    iter::once,
    time::{Duration, UNIX_EPOCH},
};

use blixard_rpc::{
    inspect::{Call, Connection, Incident, Limit},
    status::OneLine,
};
use serde_json::{Value, json};

use crate::{duration::millis, output::table};

pub(super) struct Report {
    pub(super) json: Value,
    pub(super) lines: Vec<String>,
    has_whole_keys: bool,
}

/// A column in the table, its key in JSON, and its value. The end of the key names the unit.
type Cell = (&'static str, &'static str, Value);

impl Report {
    pub(super) fn new(has_whole_keys: bool) -> Self {
        Self {
            json: json!({ "unix_time": UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() }),
            lines: Vec::new(),
            has_whole_keys,
        }
    }

    pub(super) fn add<T, const N: usize>(
        &mut self,
        name: &str,
        (items, total): (Vec<T>, u64),
        row: fn(T) -> [Cell; N],
    ) {
        let rows = Vec::from_iter(items.into_iter().map(row));
        self.lines.push(match rows.len() as u64 {
            shown if shown < total => {
                format!("{name}: {shown} of {total}; --all or --limit shows more")
            }
            shown => format!("{name}: {shown}"),
        });
        if let Some(first) = rows.first() {
            let cells = rows
                .iter()
                .map(|row| row.each_ref().map(|it| self.text(it)));
            self.lines.extend(table(
                once(first.each_ref().map(|it| it.0.to_owned())).chain(cells),
            ));
        }
        self.lines.push(String::new());
        self.json["totals"][name] = total.into();
        self.json[name] = rows
            .into_iter()
            .map(|row| Value::from_iter(row.map(|it| (it.1, it.2))))
            .collect();
    }

    fn text(&self, (_, key, value): &Cell) -> String {
        let is_key = |text: &str| {
            *key == "peer" && text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
        };
        match (value, value.as_f64()) {
            (_, Some(ms)) if key.ends_with("_ms") => scaled(
                ms,
                &[
                    (1.0, "ms"),
                    (1e3, "s"),
                    (6e4, "min"),
                    (3.6e6, "h"),
                    (8.64e7, "d"),
                ],
            ),
            (_, Some(bytes)) if key.ends_with("_bytes") => scaled(
                bytes / 1024.0,
                &[(1.0, "KiB"), (1024.0, "MiB"), (1_048_576.0, "GiB")],
            ),
            (Value::String(text), _) if is_key(text) && !self.has_whole_keys => {
                text[..10].to_owned()
            }
            (Value::String(text), _) if !text.is_empty() => OneLine(text).to_string(),
            (Value::Bool(it), _) => if *it { "yes" } else { "no" }.to_owned(),
            (Value::Number(it), _) => it.to_string(),
            _ => "-".to_owned(),
        }
    }
}

pub(super) fn connection(it: Connection) -> [Cell; 13] {
    [
        ("ID", "id", it.id.into()),
        ("PEER", "peer", it.peer.into()),
        ("OVER", "transport", it.transport.into()),
        ("STATE", "state", it.state.into()),
        ("LISTED", "listed", it.is_listed.into()),
        ("OFFER", "callable", it.is_callable.into()),
        ("PATH", "path", it.path.into()),
        ("RTT", "round_trip_ms", time(it.round_trip)),
        ("AGE", "age_ms", time(it.age)),
        ("RECEIVED", "received_bytes", it.received_bytes.into()),
        ("SENT", "sent_bytes", it.sent_bytes.into()),
        ("IN", "incoming_calls", it.incoming_calls.into()),
        ("OUT", "outgoing_calls", it.outgoing_calls.into()),
    ]
}

pub(super) fn call(it: Call) -> [Cell; 6] {
    let direction = if it.is_outgoing { "out" } else { "in" };
    [
        ("ID", "connection", it.connection.into()),
        ("PEER", "peer", it.peer.into()),
        ("WAY", "direction", direction.into()),
        ("AGE", "age_ms", time(it.age)),
        ("DEADLINE IN", "time_left_ms", time(it.time_left)),
        ("METHOD", "method", it.method.into()),
    ]
}

pub(super) fn incident(it: Incident) -> [Cell; 5] {
    [
        ("AGO", "age_ms", time(it.age)),
        ("PEER", "peer", it.peer.into()),
        ("OVER", "transport", it.transport.into()),
        ("TIMES", "count", it.count.into()),
        ("REASON", "reason", it.reason.into()),
    ]
}

pub(super) fn limit(it: Limit) -> [Cell; 3] {
    [
        ("SETTING", "name", it.name.into()),
        ("USED", "used", it.used.into()),
        ("LIMIT", "limit", it.limit.into()),
    ]
}

fn time(time: impl Into<Option<Duration>>) -> Value {
    time.into().map(millis).into()
}

/// Returns a value in the largest of the units that it reaches.
fn scaled(value: f64, units: &[(f64, &str)]) -> String {
    let (size, name) = units
        .iter()
        .rfind(|it| value >= it.0)
        .unwrap_or_else(|| &units[0]);
    format!("{:.1}{name}", value / size)
}
