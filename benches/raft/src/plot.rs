//! Chart of the results, with one panel per subject and one bar per transport.

use std::path::Path;

use blixard_bench::chart::{self, BLUE, Bar, GREY, LIGHT_ORANGE, ORANGE};

use crate::{Outcome, report::Report};

/// Panels: their title, and the label and the report line of each row.
const PANELS: [(&str, &[(&str, &str)]); 6] = [
    (
        "commits per second, 256 clients (more is better)",
        &[
            ("log in memory", "commits, one process, 256 clients, 64 B"),
            ("log on disk", "writes, three processes, fsync, 256 clients"),
            ("1 % packet loss", "commits, 1 % loss, 20 ms, 256 clients"),
        ],
    ),
    (
        "latency of a commit in ms (less is better)",
        &[
            ("p50, one client", "one client, commit p50"),
            ("p99, one client", "one client, commit p99"),
        ],
    ),
    (
        "one-way messages per second (more is better)",
        &[("64 bytes", "one-way messages, 64 B")],
    ),
    (
        "snapshot of 1 GiB in MiB/s (more is better)",
        &[
            ("alone", "snapshot, loopback"),
            ("256 clients write", "snapshot while 256 clients write"),
        ],
    ),
    (
        "heartbeats in ms, p99 (less is better)",
        &[
            (
                "16 clients",
                "snapshot while 16 clients write: heartbeat p99 before the snapshot",
            ),
            (
                "16 clients, snapshot",
                "snapshot while 16 clients write: heartbeat p99",
            ),
            ("100 Mbit/s, snapshot", "100 Mbit/s, 20 ms: heartbeat p99"),
        ],
    ),
    (
        "time without commits in ms (less is better)",
        &[
            ("leader killed, p50", "leader killed, first commit, p50"),
            ("leader killed, max", "leader killed, first commit, max"),
            ("leader transfer, p99", "leader transfer, p99"),
            (
                "transport switched",
                "switch to this transport, longest gap in commits",
            ),
        ],
    ),
];

/// Draws the panels with the results in the report.
pub(crate) fn plot(report: &Report, file: &Path) -> Outcome<()> {
    let panels = PANELS.map(|(title, rows)| {
        let bars = rows.iter().flat_map(|(name, what)| {
            let columns = report.medians(what).into_iter();
            columns.map(move |(column, value, written)| {
                let (transport, colour) = match column {
                    "iroh" => ("iroh", ORANGE),
                    "dual" => ("iroh and gRPC", LIGHT_ORANGE),
                    "grpc" => ("gRPC", BLUE),
                    _ => ("iroh without RPC", GREY),
                };
                Bar {
                    label: format!("{name}: {transport}"),
                    value,
                    written,
                    colour,
                }
            })
        });
        (title, bars.collect())
    });
    chart::draw(&panels, file)
}
