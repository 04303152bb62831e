//! Requests of a node that has the required role and sends arbitrary data. They must not affect the machines that are
//! here.

use blixard_rpc::{Code, Context, Message as _, Result, Streaming, codec::Codec, message};
use blixard_services::vm::{
    Change, MigrationMode, ReceiveRequest, TransferAnswer, TransferOffer, TransferPart,
    TransferRecord, VmSpec, Vms, VmsClient,
};
use bytes::BytesMut;

use crate::vm::{
    fake::Fake,
    node::{Folder, nano, until_gone},
};

/// The necessary part of a machine's record, as nodes send it.
#[message]
#[derive(Clone, Debug)]
struct SentMachine {
    name: String,
    uuid: String,
    version: u64,
    spec: VmSpec,
}

impl SentMachine {
    fn new(name: &str, uuid: &str) -> Self {
        Self {
            name: name.to_owned(),
            uuid: uuid.to_owned(),
            version: 1,
            spec: nano(),
        }
    }

    fn record(&self) -> TransferRecord {
        let mut record = BytesMut::new();
        self.encode(Codec::Protobuf, &mut record).unwrap();
        let record = record.freeze();
        TransferRecord { record }
    }
}

/// Offers a stopped machine, and sends its record as `last`. Returns when the node has taken or refused the machine.
async fn send(vms: &VmsClient, machine: &SentMachine, last: &SentMachine) -> Result<()> {
    let (parts, requests) = Streaming::strict_channel(2);
    let offer = TransferOffer {
        migration: MIGRATION.to_owned(),
        mode: MigrationMode::Cold,
        machine: machine.record(),
        ..TransferOffer::default()
    };
    let part = TransferPart::Offer(offer);
    parts.send(ReceiveRequest { part }).await?;
    let mut answers = vms.receive(&Context::background(), requests).await?;
    while let Some(response) = answers.next().await {
        match response?.answer {
            TransferAnswer::Ready => {
                let part = TransferPart::Take(last.record());
                parts.send(ReceiveRequest { part }).await?;
            }
            TransferAnswer::Taken => return Ok(()),
            _ => {}
        }
    }
    panic!("the node neither took nor refused the machine");
}

const MIGRATION: &str = "5e9c4e1b-2a7f-4c0e-8f3b-6d0e0c1c9d11";

/// The uuid identifies the folder and the process of a machine, in every spelling.
#[tokio::test(start_paused = true)]
async fn an_existing_machine_is_not_received_under_another_name() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    let created = vms.create("a".into(), nano(), Change::default());
    let uuid = created.await.unwrap().vm.uuid;
    let same = SentMachine::new("b", &uuid);
    let refused = send(&vms, &same, &same).await.unwrap_err();
    assert_eq!(refused.code(), Code::AlreadyExists, "{refused}");
    for uuid in [
        uuid.to_uppercase(),
        uuid.replace('-', ""),
        format!("{{{uuid}}}"),
        format!("urn:uuid:{uuid}"),
    ] {
        let same = SentMachine::new("b", &uuid);
        let refused = send(&vms, &same, &same).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    }
}

/// A record with the highest possible version would leave no version for a later change.
#[tokio::test(start_paused = true)]
async fn the_final_record_is_checked_like_the_offer() {
    let (fake, folder) = (Fake::default(), Folder::new());
    let (_host, vms) = fake.host(&folder).await;
    let machine = SentMachine::new("a", MIGRATION);
    let last = SentMachine {
        version: u64::MAX,
        ..machine.clone()
    };
    let refused = send(&vms, &machine, &last).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    until_gone(&vms, "a").await;
    send(&vms, &machine, &machine).await.unwrap();
    let created = vms.create("b".into(), nano(), Change::default());
    assert!(created.await.unwrap().changed);
}
