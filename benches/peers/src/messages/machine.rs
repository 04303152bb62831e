//! The nested message of about 1 KiB, as a type of blixard-rpc and as one of prost and serde.

use std::{collections::HashMap, sync::LazyLock};

use blixard_rpc::{Message as _, codec::Codec, message};

use crate::Outcome;

/// Code that tonic generates from `bench.proto`.
#[allow(
    clippy::all,
    clippy::use_self,
    unnameable_types,
    unreachable_pub,
    unused_qualifications,
    reason = "generated code"
)]
pub(crate) mod pb {
    tonic::include_proto!("bench.v1");
}

#[message]
#[derive(Clone, PartialEq)]
pub(crate) struct Machine {
    id: String,
    name: String,
    image: String,
    processors: u32,
    memory_bytes: u64,
    pub running: bool,
    arguments: Vec<String>,
    ports: Vec<u32>,
    disks: Vec<Disk>,
    labels: HashMap<String, String>,
}

#[message]
#[derive(Clone, PartialEq)]
struct Disk {
    path: String,
    size_bytes: u64,
    read_only: bool,
    origin: Option<Origin>,
}

#[message]
#[derive(Clone, PartialEq)]
struct Origin {
    node: String,
    hash: String,
}

/// The type that irpc sends. The struct hides its traits of prost, which blixard-rpc would prefer.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub(crate) struct SerdeMachine(pub pb::Machine);

/// Request and expected response of the method `Start`.
pub(crate) struct Exchange<M> {
    pub request: M,
    pub response: M,
}

impl<M: PartialEq> Exchange<M> {
    fn new(machine: fn(bool) -> M) -> Self {
        Self {
            request: machine(false),
            response: machine(true),
        }
    }

    pub(crate) fn check(&self, response: &M) -> Outcome<()> {
        if *response != self.response {
            return Err("the response has another machine".into());
        }
        Ok(())
    }
}

pub(crate) static THEIRS: LazyLock<Exchange<pb::Machine>> =
    LazyLock::new(|| Exchange::new(machine));

pub(crate) static OURS: LazyLock<Exchange<Machine>> = LazyLock::new(|| {
    Exchange::new(|running| {
        let encoded = prost::Message::encode_to_vec(&machine(running));
        Machine::decode(Codec::Protobuf, encoded.into()).expect("the schemas are equal")
    })
});

/// Path of the method that takes the message.
pub(crate) const START: &str = "/bench.v1.Bench/Start";
/// Metadata that its handlers look up.
pub(crate) const DRY_RUN: &str = "x-dry-run";

fn machine(running: bool) -> pb::Machine {
    let disk = |at: u8| pb::Disk {
        path: format!("machines/checkout-worker-17/disk-{at}.qcow2"),
        size_bytes: 8 << (30 + at),
        read_only: at == 0,
        origin: Some(pb::Origin {
            node: format!("rack-4-host-{at}"),
            hash: format!("{at}e5c71f09a3bd648").repeat(4),
        }),
    };
    let arguments =
        "console=ttyS0 root=/dev/vda1 rootfstype=ext4 panic=1 systemd.unit=multi-user.target quiet";
    let labels = [
        ("application", "checkout"),
        ("component", "payment-worker"),
        ("environment", "production"),
        ("team", "orders-and-billing"),
        ("release", "2026.12.3-4f9c1e7"),
        ("location", "Zürich, hall 2"),
        ("backup", "daily, kept for 30 days"),
        ("description", "Settles payments that the shop has queued"),
    ];
    pb::Machine {
        id: "7b1e0c52-94d3-4a8f-b6e1-2f5d8c03a917".into(),
        name: "checkout-worker-17".into(),
        image: "images/debian-13-minimal-2026.12".into(),
        processors: 4,
        memory_bytes: 8 << 30,
        running,
        arguments: arguments.split(' ').map(Into::into).collect(),
        ports: vec![22, 80, 443, 5432, 8080, 9100],
        disks: (0..4).map(disk).collect(),
        labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
    }
}
