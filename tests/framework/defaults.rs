//! Compares the defaults in the API documentation, and the defaults and constants in the tables of limits, with the code.
//!
//! The doc comment of a setting says "The default is", followed by the value. If a builder hides a value, its row has the constant from
//! which the builder takes that value.

use std::{
    fmt::{Debug, Display},
    fs,
    time::Duration,
};

use blixard_harness::tools::root;
use blixard_raft_transport::{QueueLimits, TransportConfig};
use blixard_rpc::{
    Backoff, PoolConfig, SizeLimits,
    runner::{DualConfig, ServerConfig},
    transport::{grpc, iroh},
};

use crate::floors::rust_files;

#[test]
fn serve_and_connect_document_their_defaults() {
    check(
        "rpc/src/setup/serve/builder.rs",
        "Serve",
        &[
            ("grace", time(iroh::SHUTDOWN_GRACE)),
            ("max_silence", time(iroh::ROAMING_TIMEOUT)),
            ("limits", sizes()),
        ],
    );

    let limit = format!(
        "more than {}",
        time(seconds(
            "rpc/src/server/peers/presence.rs",
            "ADMISSION_TIMEOUT"
        ))
    );
    check_phrase("rpc/src/setup/serve/builder.rs", "Serve", "admit", &limit);

    let file = "rpc/src/setup/endpoint/bind.rs";
    let first = literal(file, "Self::Port(");
    let last = first + literal(file, "low]) % ") - 1;
    let ports = format!("({first} to {last})");
    check_phrase("rpc/src/setup/serve/builder.rs", "Serve", "bind", &ports);

    check(
        "rpc/src/setup/connect/builder.rs",
        "Connecting",
        &[
            ("max_silence", time(iroh::ROAMING_TIMEOUT)),
            ("limits", sizes()),
            ("liveness", liveness()),
        ],
    );

    check(
        "rpc/src/server/router.rs",
        "Router",
        &[
            ("max_silence", time(iroh::ROAMING_TIMEOUT)),
            ("limits", sizes()),
        ],
    );

    let it = SizeLimits::new();
    check(
        "rpc/src/message/size_limits.rs",
        "SizeLimits",
        &[
            ("max_message_bytes", bytes(it.message_bytes())),
            ("max_metadata_bytes", bytes(it.metadata_bytes())),
        ],
    );

    check(
        "rpc/src/introspection/transcode/transcoder.rs",
        "Transcoder",
        &[("max_message_bytes", bytes(it.message_bytes()))],
    );
}

#[test]
fn connections_over_iroh_document_their_defaults() {
    let it = iroh::LivenessConfig::default();
    check(
        "rpc/src/transport/link/client/liveness.rs",
        "LivenessConfig",
        &[
            ("interval", time(it.interval)),
            ("timeout", time(it.timeout)),
        ],
    );

    let it = iroh::Limits::default();
    check(
        "rpc/src/transport/link/server/calls.rs",
        "Limits",
        &[
            ("max_calls", count(it.max_calls)),
            ("first_frame", time(it.first_frame)),
        ],
    );
}

#[test]
fn channels_document_their_defaults() {
    let it = PoolConfig::default();
    check(
        "rpc/src/client/pool/config.rs",
        "PoolConfig",
        &[
            ("connect_timeout", time(it.connect_timeout)),
            ("backoff", backoff(it.backoff)),
            ("stable_after", time(it.stable_after)),
            ("idle_timeout", time(it.idle_timeout)),
            ("max_connections", count(it.max_connections)),
        ],
    );

    let it = DualConfig::default();
    check(
        "rpc/src/setup/migration/dual/config.rs",
        "DualConfig",
        &[
            ("silence", time(it.silence)),
            ("probe_timeout", time(it.probe_timeout)),
            ("probe_interval", time(it.probe_interval)),
            ("good_probes", count(it.good_probes)),
            ("cool_down", backoff(it.cool_down)),
            ("stable_after", time(it.stable_after)),
            ("latency_threshold", time(it.latency_threshold)),
            ("idle_after", time(it.idle_after)),
        ],
    );

    let file = "rpc/src/call/retry/rule.rs";
    check(
        "rpc/src/middleware/retry.rs",
        "Retry",
        &[
            ("max_attempts", count(literal(file, "max_attempts: "))),
            ("backoff", backoff(Backoff::default())),
        ],
    );

    check(
        "rpc/src/middleware/policy/method.rs",
        "MethodPolicy",
        &[("backoff", backoff(Backoff::default()))],
    );

    let file = "rpc/src/server/peers/answers.rs";
    check(
        file,
        "Answers",
        &[("concurrency", count(literal(file, "CONCURRENCY: usize = ")))],
    );
}

#[test]
fn iroh_documents_its_defaults() {
    let it = iroh::AcceptConfig::default();
    let iroh::Limits {
        max_calls,
        first_frame,
    } = it.connection;
    let connection = format!("{} calls, and {}", count(max_calls), time(first_frame));
    check(
        "rpc/src/transport/iroh/accept.rs",
        "AcceptConfig",
        &[
            ("max_connections", count(it.max_connections)),
            (
                "max_connections_per_peer",
                count(it.max_connections_per_peer),
            ),
            ("max_calls_per_peer", count(it.max_calls_per_peer)),
            ("max_handshakes", count(it.max_handshakes)),
            ("handshake_timeout", time(it.handshake_timeout)),
            ("connection", connection),
        ],
    );

    check(
        "rpc/src/transport/iroh/accept.rs",
        "IrohServer",
        &[
            ("max_silence", time(iroh::ROAMING_TIMEOUT)),
            ("max_calls", count(literal(QUOTAS, "MAX_CALLS: usize = "))),
            (
                "max_inbound_bytes",
                bytes(grpc::GrpcConfig::default().max_inbound_bytes),
            ),
            ("max_unread_bytes", bytes(unread_bytes())),
        ],
    );

    check(
        "rpc/src/transport/iroh/connect.rs",
        "IrohConnector",
        &[
            ("connect_timeout", time(iroh::CONNECT_TIMEOUT)),
            ("liveness", liveness()),
        ],
    );

    let file = "rpc/src/transport/iroh/connect.rs";
    let in_pool = format!("for up to {}", time(constant(file, "OUTAGE_TIMEOUT")));
    check_phrase(file, "IrohConnector", "connect_timeout", &in_pool);

    check(
        "rpc/src/transport/iroh/network.rs",
        "NetworkConfig",
        &[
            ("congestion", code(iroh::Congestion::default())),
            ("liveness", liveness()),
        ],
    );
}

#[test]
fn grpc_documents_its_defaults() {
    let it = grpc::GrpcConfig::default();
    let grpc::KeepAlive { interval, timeout } = it.keep_alive.unwrap();
    let mut rows = grpc_limits(&it, time);
    rows.push(("max_message_bytes", bytes(it.max_message_bytes)));
    rows.push(("keep_alive", pings(interval, timeout)));
    check("rpc/src/transport/grpc/config.rs", "GrpcConfig", &rows);

    let it = grpc::KeepAlive::default();
    check(
        "rpc/src/transport/grpc/config.rs",
        "KeepAlive",
        &[
            ("interval", time(it.interval)),
            ("timeout", time(it.timeout)),
        ],
    );

    let file = "rpc/src/transport/grpc/http2/keep_alive.rs";
    let busy = time(constant(file, "PERMITTED_INTERVAL"));
    let idle = time(constant(file, "PERMITTED_IDLE_INTERVAL"));
    let permitted = format!("{busy}, and {idle}");
    check(
        "rpc/src/transport/grpc/client/connector.rs",
        "GrpcConnector",
        &[
            ("permitted_ping_interval", permitted),
            (
                "connect_timeout",
                time(seconds(
                    "rpc/src/transport/grpc/client/connector.rs",
                    "CONNECT_TIMEOUT",
                )),
            ),
            ("max_silence", time(timeout)),
        ],
    );

    let file = "rpc/src/transport/grpc/client/connector.rs";
    let child = format!("and {} for a child", time(constant(file, "STREAM_TIMEOUT")));
    check_phrase(file, "GrpcConnector", "connect_timeout", &child);

    let messages = literal(
        "rpc/src/transport/grpc/config.rs",
        "MAX_UNREAD_BYTES: usize = ",
    );
    let unread = messages * SizeLimits::new().message_bytes() as u64;
    check(
        "rpc/src/transport/grpc/server/grpc_server.rs",
        "GrpcServer",
        &[("max_unread_bytes", bytes(unread))],
    );
}

#[test]
fn configuration_files_document_their_defaults() {
    let config = ServerConfig::parse("mode = 'iroh'", "DEMO", []).unwrap();
    check(
        "rpc/src/setup/config/server.rs",
        "ServerConfig",
        &[
            ("mode", NO_NUMBER),
            ("reflection", code(config.reflection)),
            ("shutdown_grace", time(config.shutdown_grace)),
            ("migration", NO_NUMBER),
            ("dual", NO_NUMBER),
            ("network", NO_NUMBER),
        ],
    );
}

#[test]
fn raft_documents_its_defaults() {
    let queue =
        |it: QueueLimits| format!("{} messages and {}", count(it.messages), bytes(it.bytes));
    let it = TransportConfig::new("orders", 1);
    check(
        "raft-transport/src/config.rs",
        "TransportConfig",
        &[
            ("cluster", NO_NUMBER),
            ("id", NO_NUMBER),
            ("mode", code(it.mode)),
            ("insecure", code(it.insecure)),
            ("election_timeout", time(it.election_timeout)),
            ("stale_after", time(it.stale_after)),
            ("election", queue(it.election)),
            ("heartbeat", queue(it.heartbeat)),
            ("log_append", queue(it.log_append)),
            ("in_flight", queue(it.in_flight)),
            ("append_window", time(it.append_window)),
            ("suspect_after", time(it.suspect_after)),
            ("redial", backoff(it.redial)),
            ("snapshot", NO_NUMBER),
        ],
    );

    let it = it.snapshot;
    check(
        "raft-transport/src/config.rs",
        "SnapshotConfig",
        &[
            ("directory", NO_NUMBER),
            ("bytes_per_second", bytes(it.bytes_per_second.unwrap())),
            ("max_bytes", bytes(it.max_bytes)),
            ("idle_timeout", time(it.idle_timeout)),
            ("give_up_after", time(it.give_up_after)),
            ("keep_partial", time(it.keep_partial)),
        ],
    );

    let file = "raft-transport/src/openraft/open.rs";
    check(
        file,
        "StoreOptions",
        &[
            ("durability", NO_NUMBER),
            ("cache_bytes", bytes(literal(file, "cache_bytes: "))),
            ("member", NO_NUMBER),
        ],
    );
}

#[test]
fn services_document_their_defaults() {
    let file = "services/src/image/config.rs";
    check(
        file,
        "ImageConfig",
        &[
            ("folder", NO_NUMBER),
            ("images", NO_NUMBER),
            (
                "max_cached_bytes",
                bytes(literal(file, "max_cached_bytes: ")),
            ),
            ("keep_free_bytes", bytes(literal(file, "keep_free_bytes: "))),
        ],
    );

    let free = literal("services/src/vm/host/vm_host.rs", "KEEP_FREE_BYTES: u64 = ");
    check(
        "services/src/vm/host/config.rs",
        "HostConfig",
        &[("keep_free_bytes", bytes(free))],
    );

    let reserve = literal("services/src/vm/qemu/hypervisor.rs", "(all / 8).min(");
    let reserve = format!("for the system, but at most {}", bytes(reserve));
    for (file, owner) in [
        ("services/src/vm/host/config.rs", "HostConfig"),
        ("node/src/config/settings.rs", "VmSettings"),
    ] {
        check_phrase(file, owner, "memory_bytes", &reserve);
    }
}

#[test]
fn requests_document_their_defaults() {
    let file = "services/src/vm/keeper/health.rs";
    check(
        "services/src/vm/api/health.rs",
        "HealthCheck",
        &[
            ("name", NO_NUMBER),
            ("probe", NO_NUMBER),
            ("interval", short_time(constant(file, "INTERVAL"))),
            ("timeout", short_time(constant(file, "TIMEOUT"))),
            ("failures", count(literal(file, "FAILURES: u32 = "))),
            ("successes", count(literal(file, "SUCCESSES: u32 = "))),
            ("disabled", NO_NUMBER),
        ],
    );

    let file = "services/src/vm/machine/recovery.rs";
    let max_delay = Duration::from_secs(literal(file, "ZERO => Duration::from_secs("));
    let well_after = constant("services/src/vm/keeper/timers.rs", "RECOVERED_AFTER");
    check(
        "services/src/vm/api/health.rs",
        "RecoveryPolicy",
        &[
            ("attempts", NO_NUMBER),
            ("delay", short_time(constant(file, "FIRST_DELAY"))),
            ("backoff", count(literal(file, " 0 => "))),
            ("max_delay", short_time(max_delay)),
            ("well_after", short_time(well_after)),
        ],
    );

    let grace = constant("services/src/vm/machine/stop.rs", "DEFAULT_GRACE");
    let grace = format!("the guest has {}", short_time(grace));
    check_phrase("services/src/vm/api/service.rs", "Vms", "stop", &grace);

    let valid_for = constant("node/src/cluster/admission_store.rs", "VALID_FOR");
    check(
        "services/src/cluster/messages.rs",
        "NewToken",
        &[
            ("role", NO_NUMBER),
            ("valid_for", short_time(valid_for)),
            ("id", NO_NUMBER),
            ("replace", NO_NUMBER),
        ],
    );

    let max = literal(
        "rpc/src/introspection/inspect/answers.rs",
        "MAX_PAGE_SIZE: u32 = ",
    );
    let size = format!("up to {max}, which is the default");
    check_phrase(
        "rpc/src/introspection/inspect/api.rs",
        "Query",
        "page_size",
        &size,
    );
}

#[test]
fn the_node_documents_its_defaults() {
    let file = "node/src/config/settings.rs";
    let default = |name: &str| literal(file, &format!("fn {name}() -> u64 {{"));
    check(
        file,
        "NodeSettings",
        &[
            ("id", NO_NUMBER),
            ("data", NO_NUMBER),
            ("access", NO_NUMBER),
            ("metrics", NO_NUMBER),
            ("low_disk_bytes", bytes(default("low_disk_bytes"))),
            (
                "trash_days",
                count(
                    literal(
                        "services/src/trash/area.rs",
                        "KEPT_FOR: Duration = Duration::from_secs(",
                    ) / 86_400,
                ),
            ),
        ],
    );

    let timeout = Duration::from_millis(default("election_timeout_ms"));
    check(
        file,
        "RaftSettings",
        &[
            ("cluster", NO_NUMBER),
            ("carry", NO_NUMBER),
            ("election_timeout_ms", time(timeout)),
        ],
    );

    check(
        file,
        "ImageSettings",
        &[
            ("shared", NO_NUMBER),
            ("max_cached_bytes", bytes(default("max_cached_bytes"))),
            ("providers", NO_NUMBER),
            ("relays", NO_NUMBER),
        ],
    );
}

#[test]
fn the_page_of_limits_has_the_defaults() {
    let (sizes, pool) = (SizeLimits::new(), PoolConfig::default());
    let it = iroh::AcceptConfig::default();
    let (inbound, unread) = (
        grpc::GrpcConfig::default().max_inbound_bytes,
        unread_bytes(),
    );
    let per_peer = count(it.max_connections_per_peer);
    let handshake = short_time(it.handshake_timeout);
    let connect = short_time(pool.connect_timeout);
    check_table(
        "docs/LIMITS.md",
        &[
            ("max_message_bytes", bytes(sizes.message_bytes())),
            ("max_metadata_bytes", bytes(sizes.metadata_bytes())),
            ("PoolConfig::connect_timeout", connect),
            ("PoolConfig::max_connections", count(pool.max_connections)),
            ("PoolConfig::idle_timeout", short_time(pool.idle_timeout)),
            ("AcceptConfig::max_connections", count(it.max_connections)),
            ("AcceptConfig::max_connections_per_peer", per_peer),
            ("AcceptConfig::max_handshakes", count(it.max_handshakes)),
            ("AcceptConfig::handshake_timeout", handshake),
            (
                "AcceptConfig::max_calls_per_peer",
                count(it.max_calls_per_peer),
            ),
            ("Limits::max_calls", count(it.connection.max_calls)),
            (
                "IrohServer::max_calls",
                count(literal(QUOTAS, "MAX_CALLS: usize = ")),
            ),
            ("Router::max_inbound_bytes", bytes(inbound)),
            ("IrohServer::max_unread_bytes", bytes(unread)),
        ],
    );
}

#[test]
fn the_page_on_grpc_has_the_defaults() {
    let it = grpc::GrpcConfig::default();
    let mut rows = grpc_limits(&it, short_time);
    rows.push(("keep_alive", short_time(it.keep_alive.unwrap().interval)));
    check_table("docs/GRPC.md", &rows);
}

#[test]
fn the_tables_of_limits_have_the_constants() {
    let sources = rust_files(&root().join("rpc/src"));
    for page in ["docs/LIMITS.md", "docs/GRPC.md"] {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let mut compared = 0;
        for (first, stated) in table_rows(&text) {
            let names = first.split("(`").filter_map(|it| it.split_once("`)"));
            for (name, _) in names.filter(|it| !it.0.contains(char::is_lowercase)) {
                // Private constants of different modules can have the same name.
                let prefix = format!("const {name}: ");
                let definitions = sources.iter().filter_map(|file| {
                    let (_, rest) = file.text.split_once(&prefix)?;
                    Some(rest.split_once('=')?.1.split_once(';')?.0.trim())
                });
                let values: Vec<_> = definitions.map(|it| as_stated(name, it)).collect();
                assert!(!values.is_empty(), "{page}: the code has no {name}");
                if values.contains(&None) || !stated.starts_with(char::is_numeric) {
                    continue;
                }
                let stated = stated.replace(',', "").replace('*', " ") + " ";
                let is_stated = |it: &String| stated.starts_with(&(it.replace(',', "") + " "));
                assert!(
                    values.iter().flatten().any(is_stated),
                    "{page} says that {name} is {stated}but the code has {values:?}"
                );
                compared += 1;
            }
        }
        assert!(compared > 0, "{page} has no table of constants");
    }
}

const QUOTAS: &str = "rpc/src/transport/iroh/quotas.rs";

/// Returns the default of `IrohServer::max_unread_bytes`, which is a number of messages.
fn unread_bytes() -> u64 {
    literal(QUOTAS, "MAX_UNREAD_BYTES: usize = ") * SizeLimits::new().message_bytes() as u64
}

/// Returns the value of a private constant.
fn seconds(file: &str, name: &str) -> Duration {
    Duration::from_secs(literal(
        file,
        &format!("{name}: Duration = Duration::from_secs("),
    ))
}

/// Formats the definition of a constant as the tables do. Returns `None` if it is computed from other constants.
fn as_stated(name: &str, definition: &str) -> Option<String> {
    if let Some(seconds) = definition.strip_prefix("Duration::from_secs(") {
        return Some(short_time(Duration::from_secs(number(seconds)?)));
    }
    let value = number(definition).filter(|_| !definition.contains(char::is_alphabetic))?;
    let is_size = name.ends_with("_BYTES");
    Some(if is_size { bytes(value) } else { count(value) })
}

/// Returns the rows that the API documentation, the configuration file and the page on gRPC have in common.
fn grpc_limits(it: &grpc::GrpcConfig, time: fn(Duration) -> String) -> Vec<(&'static str, String)> {
    vec![
        ("max_connections", count(it.max_connections)),
        (
            "max_connections_per_address",
            count(it.max_connections_per_address),
        ),
        (
            "max_connections_per_identity",
            count(it.max_connections_per_identity),
        ),
        ("max_handshakes", count(it.max_handshakes)),
        (
            "max_handshakes_per_address",
            count(it.max_handshakes_per_address),
        ),
        ("handshake_timeout", time(it.handshake_timeout)),
        ("max_calls", count(it.max_calls)),
        (
            "max_calls_per_connection",
            count(it.max_calls_per_connection),
        ),
        ("max_inbound_bytes", bytes(it.max_inbound_bytes)),
    ]
}

/// Checks the second column of each row whose first column names a setting in parentheses.
#[track_caller]
fn check_table(page: &str, rows: &[(&str, String)]) {
    let text = fs::read_to_string(root().join(page)).unwrap();
    for (name, value) in rows {
        let label = format!("(`{name}`)");
        let mut stated: Vec<_> = table_rows(&text)
            .filter_map(|(first, second)| first.contains(&label).then_some(second))
            .collect();
        stated.dedup();
        assert_eq!(stated, [value], "{page}: {name}");
    }
}

/// Returns the first two columns of each row in the tables of a page.
fn table_rows(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.lines().filter_map(|line| {
        let (first, rest) = line.strip_prefix("| ")?.split_once(" | ")?;
        Some((first, rest.split(" |").next()?))
    })
}

/// Checks that each field or method of the struct `owner` documents the value in its row. Each public field needs a row, and so does each
/// method whose default begins with a digit.
#[track_caller]
fn check(file: &str, owner: &str, rows: &[(&str, String)]) {
    let items = items(file, owner);
    for item in &items {
        let mut defaults = item.comment.split("The default is ").skip(1);
        let has_number = defaults.any(|it| it.starts_with(|first: char| first.is_ascii_digit()));
        if item.is_field || has_number {
            let name = item.name.as_str();
            let has_row = rows.iter().any(|it| it.0 == name);
            assert!(has_row, "{owner}::{name} has no row");
        }
    }
    for (name, value) in rows.iter().filter(|it| it.1 != NO_NUMBER) {
        check_phrase(file, owner, name, &format!("The default is {value}"));
    }
}

/// Checks that the doc comment of a field or method contains `expected`.
#[track_caller]
fn check_phrase(file: &str, owner: &str, name: &str, expected: &str) {
    let item = items(file, owner).into_iter().find(|it| it.name == name);
    let item = item.unwrap_or_else(|| panic!("{file} has no {owner}::{name}"));
    let comment = item.comment + " ";
    // The ending keeps 16 from matching 160 or 16,384.
    let is_stated = [" ", ". ", ", ", "]"]
        .iter()
        .any(|end| comment.contains(&format!("{expected}{end}")));
    assert!(
        is_stated,
        "{file}: {owner}::{name} must say {expected:?}, but says:{comment}"
    );
}

/// A public field or method, with its doc comment on one line.
struct Item {
    name: String,
    comment: String,
    is_field: bool,
}

/// Returns the fields and methods between the struct or trait `owner` and the next public struct.
fn items(file: &str, owner: &str) -> Vec<Item> {
    let source = fs::read_to_string(root().join(file)).unwrap();
    let (_, source) = ["pub struct", "pub(crate) struct", "pub trait"]
        .iter()
        .find_map(|kind| source.split_once(&format!("\n{kind} {owner}")))
        .unwrap_or_else(|| panic!("{file} has no {owner}"));
    let (mut found, mut comment) = (Vec::new(), String::new());
    let lines = source.lines().skip(1);
    let is_next =
        |line: &str| line.starts_with("pub struct ") || line.starts_with("pub(crate) struct ");
    for line in lines.take_while(|line| !is_next(line)) {
        let line = line.trim();
        if let Some(text) = line.strip_prefix("///") {
            comment.push_str(text);
        } else if !line.starts_with("#[") {
            let comment = std::mem::take(&mut comment);
            let rest = ["pub fn ", "pub const fn ", "async fn ", "pub "]
                .iter()
                .find_map(|prefix| line.strip_prefix(*prefix))
                .unwrap_or_default();
            let Some(end) = rest.find([':', '(', '<', ' ']) else {
                continue;
            };
            found.push(Item {
                name: rest[..end].to_owned(),
                comment,
                is_field: rest[end..].starts_with(':'),
            });
        }
    }
    found
}

/// Reads a private constant that is declared with `Duration::from_secs`.
fn constant(file: &str, name: &str) -> Duration {
    let prefix = format!("const {name}: Duration = Duration::from_secs(");
    Duration::from_secs(literal(file, &prefix))
}

/// Reads the first number that follows `prefix` in a source file, such as `4`, `64 * 1024` or `1 << 30`. Use it for values that are
/// private, or that need a feature which this program does not enable. A named factor ends the number.
fn literal(file: &str, prefix: &str) -> u64 {
    let source = fs::read_to_string(root().join(file)).unwrap();
    let value = source.split(prefix).skip(1).find_map(number);
    value.unwrap_or_else(|| panic!("{file} has no number after {prefix:?}"))
}

/// Computes the number with which a piece of source code begins.
fn number(source: &str) -> Option<u64> {
    let parse = |text: &str| text.trim().replace('_', "").parse::<u64>().ok();
    let text = source.split([',', ';', ')', '}', '+']).next()?;
    let (factors, shift) = text.split_once("<<").unwrap_or((text, "0"));
    let product = factors.split('*').map_while(parse).reduce(|a, b| a * b)?;
    Some(product << parse(shift)?)
}

fn count(value: impl Display) -> String {
    let mut digits = value.to_string();
    if digits.len() > 4 {
        digits.insert(digits.len() - 3, ',');
    }
    digits
}

fn bytes(value: impl TryInto<u64, Error: Debug>) -> String {
    let value: u64 = value.try_into().unwrap();
    match value.trailing_zeros() {
        30.. => format!("{} GiB", value >> 30),
        20..30 => format!("{} MiB", value >> 20),
        10..20 => format!("{} KiB", value >> 10),
        _ => format!("{value} bytes"),
    }
}

fn time(value: Duration) -> String {
    match value.as_millis() {
        millis @ 0..1000 => format!("{millis} ms"),
        1000 => "1 second".to_owned(),
        _ => format!("{} seconds", value.as_secs_f64()),
    }
}

/// Formats a time like the messages of the services, whose comments also appear in `.proto` files.
fn short_time(value: Duration) -> String {
    match value.as_secs() {
        3600 => "1 hour".to_owned(),
        seconds if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        seconds => format!("{seconds} s"),
    }
}

fn code(value: impl Debug) -> String {
    format!("`{value:?}`")
}

fn backoff(Backoff { first, longest }: Backoff) -> String {
    if first == longest {
        return time(first);
    }
    format!("{}, doubling up to {}", time(first), time(longest))
}

fn pings(interval: Duration, timeout: Duration) -> String {
    let (interval, timeout) = (time(interval), time(timeout));
    format!("an interval of {interval} and a timeout of {timeout}")
}

fn liveness() -> String {
    let iroh::LivenessConfig { interval, timeout } = iroh::LivenessConfig::default();
    pings(interval, timeout)
}

fn sizes() -> String {
    let it = SizeLimits::new();
    let (message, metadata) = (bytes(it.message_bytes()), bytes(it.metadata_bytes()));
    format!("{message} for a message and {metadata} for metadata")
}

/// Marks a field that is required, has settings of its own, or has a default that is no number.
const NO_NUMBER: String = String::new();
