//! Checks the sources of all packages of a node: an event prints text as it is only if the text cannot contain a line break.
//!
//! `tracing` escapes strings and fields with `?`. It does not escape fields with `%` and values within the message.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{fs, path::Path};

/// Values that escape text of others or contain none, such as the checked names of machines.
const HARMLESS: [&str; 20] = [
    "address",
    "broken",
    "caller",
    "connection.peer",
    "id.name",
    "key",
    "link.peer()",
    "needed",
    "of.name",
    "peer",
    "problem",
    "reason",
    "self.hash",
    "self.id.name",
    "self.link.peer()",
    "self.peer",
    "state.link.peer()",
    "status",
    "status.code()",
    "what",
];

/// Files in which `error` is a status, an error of the operating system, or another error without text of peers and users.
const ERRORS: [&str; 22] = [
    "node/src/monitor/page.rs",
    "raft-transport/src/openraft/cluster.rs",
    "raft-transport/src/openraft/engine.rs",
    "raft-transport/src/openraft/log_writer.rs",
    "raft-transport/src/snapshot.rs",
    "raft-transport/src/state/incoming_snapshot.rs",
    "raft-transport/src/tikv/courier.rs",
    "raft-transport/src/tikv/input.rs",
    "rpc/src/link/client/lane.rs",
    "rpc/src/link/client/state.rs",
    "rpc/src/link/server/state.rs",
    "rpc/src/transport/grpc/server/grpc_server.rs",
    "rpc/src/transport/grpc/server/handshake.rs",
    "rpc/src/transport/grpc/server/http1.rs",
    "rpc/src/transport/grpc/server/http2.rs",
    "rpc/src/transport/grpc/server/listener.rs",
    "services/src/image/storage/store.rs",
    "services/src/vm/host/backup.rs",
    "services/src/vm/host/vm_host.rs",
    "services/src/vm/migration/disks.rs",
    "services/src/vm/qemu/guest/control.rs",
    "services/src/vm/qemu/hypervisor.rs",
];

#[test]
fn events_print_text_of_others_on_one_line() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut wrong = Vec::new();
    let mut checked = 0;
    let mut open: Vec<_> = ["rpc", "services", "raft-transport", "node"]
        .map(|package| root.join(package).join("src"))
        .into();
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let file = path.strip_prefix(root).unwrap().to_str().unwrap();
        for value in printed(&fs::read_to_string(&path).unwrap()) {
            checked += 1;
            let is_harmless = HARMLESS.contains(&&*value)
                || value.starts_with("OneLine(")
                || (value == "error" && ERRORS.contains(&file));
            if !is_harmless {
                wrong.push(format!("{file}: {value}"));
            }
        }
    }
    assert!(checked > 50, "only {checked} values were found");
    assert!(
        wrong.is_empty(),
        "these events may print a line break of a peer or user; use `?`, or `%OneLine(&..)` of `blixard_rpc::status`: {wrong:#?}"
    );
}

/// Returns the values that the events of a source file print as they are.
fn printed(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    for event in source.split("tracing::").skip(1) {
        let Some((name, body)) = event.split_once("!(") else {
            continue;
        };
        if !["error", "warn", "info", "debug", "trace"].contains(&name) {
            continue;
        }
        let (mut depth, mut is_text, mut value) = (1, false, None::<String>);
        for c in body.chars() {
            let ends = match c {
                '"' => {
                    is_text = !is_text;
                    true
                }
                '}' | ':' => is_text,
                ',' => !is_text && depth == 1,
                ')' if !is_text => {
                    depth -= 1;
                    depth == 0
                }
                '(' if !is_text => {
                    depth += 1;
                    false
                }
                _ => false,
            };
            if ends {
                found.extend(value.take().map(|value| value.trim().to_owned()));
            } else if c == if is_text { '{' } else { '%' } {
                value = Some(String::new());
            } else if let Some(value) = &mut value {
                value.push(c);
            }
            if depth == 0 {
                break;
            }
        }
    }
    found
}

#[test]
fn values_in_all_places_of_an_event_are_found() {
    let source = r#"
        tracing::warn!(peer = %a.b(), %c, ?d, e, f = %OneLine(&g), "text {h}, {i:?} (100 %)");
        tracing::Span::current(); tracing::info!(
            %j
        );"#;
    assert_eq!(
        printed(source),
        ["a.b()", "c", "OneLine(&g)", "h", "i", "j"]
    );
}
