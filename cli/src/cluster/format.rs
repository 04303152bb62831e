//! Messages, sizes and times in arguments and in the output.

use std::{
    fmt::Debug,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use blixard_rpc::{
    Message, Status,
    codec::Codec,
    transcode::{Transcoder, descriptors},
};
use blixard_services::{image::ImagesService, node::NodeHealthService, vm::VmsService};
use bytes::BytesMut;
use prost_reflect::DescriptorPool;
use serde_json::Value;

use crate::{
    error::{Error, Result},
    output::{Output, table},
};

/// Returns the proto3 JSON of a message, as `blixard call` prints it, with the id of its node. `name` is the type after `blixard.`.
pub(super) fn to_json(name: &str, node: u64, message: &impl Message) -> Result<Value> {
    static POOL: LazyLock<Result<DescriptorPool, Status>> = LazyLock::new(|| {
        descriptors(&[
            VmsService::descriptor(),
            ImagesService::descriptor(),
            NodeHealthService::descriptor(),
            blixard_node::control::ControlService::descriptor(),
        ])
    });
    let descriptor = POOL
        .clone()?
        .get_message_by_name(&format!("blixard.{name}"))
        .expect("a service has this message");
    let mut bytes = BytesMut::new();
    message.encode(Codec::Protobuf, &mut bytes)?;
    let text = Transcoder::new(descriptor)
        .emit_defaults(true)
        .to_json(bytes.freeze())?;
    let mut json: Value =
        serde_json::from_str(&text).map_err(|error| Error::failed(error.to_string()))?;
    json["node"] = node.into();
    Ok(json)
}

/// Prints the items of some nodes as a table, or as one array of JSON.
pub(super) fn print_list<T: Message, const N: usize>(
    output: Output,
    name: &str,
    lists: &[(u64, Vec<T>)],
    columns: [&str; N],
    row: impl Fn(u64, &T) -> [String; N],
) -> Result<()> {
    let items = || {
        lists
            .iter()
            .flat_map(|(node, list)| list.iter().map(|item| (*node, item)))
    };
    let json = items()
        .filter(|_| output.is_json())
        .map(|(node, item)| to_json(name, node, item));
    let mut rows: Vec<_> = items().map(|(node, item)| row(node, item)).collect();
    rows.sort();
    rows.insert(0, columns.map(str::to_owned));
    output.result(&json.collect::<Result<_>>()?, table(rows))
}

/// Returns the name of a variant in lower case, such as `not serving`.
pub(super) fn word(variant: impl Debug) -> String {
    format!("{variant:?}")
        .replace("Not", "not ")
        .replace("Unspecified", "unknown")
        .to_lowercase()
}

pub(super) fn size(bytes: u64) -> String {
    match bytes.div_ceil(1 << 20) {
        mib @ ..1024 => format!("{mib} MiB"),
        mib => format!("{:.1} GiB", mib as f64 / 1024.0),
    }
}

pub(super) fn parse_size(text: &str) -> Result<u64, &'static str> {
    crate::size::parse(text)
        .filter(|_| text.contains(['m', 'M', 'g', 'G']))
        .ok_or("expected a whole number with M or G, such as 512M or 2G")
}

/// Returns the time that has passed, in its largest unit.
pub(super) fn age(time: Option<SystemTime>) -> String {
    time.map_or_else(
        || "-".to_owned(),
        |it| span(it.elapsed().unwrap_or_default()),
    )
}

/// Returns a duration in its largest unit.
pub(super) fn span(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds @ 7200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}
