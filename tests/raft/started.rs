//! A member that `start` has started with the default settings.

use std::{collections::BTreeMap, fmt, io};

use blixard_harness::{folder::Folder, net::soon};
use blixard_raft_transport::{
    Network, Transport, TransportConfig,
    openraft::{Machine, Started, State, engine_config, start},
};
use blixard_rpc::{Channel, Memory, Router, message};
use openraft::BasicNode;
use serde::{Deserialize, Serialize};

#[message]
#[derive(Clone, Debug)]
struct Owner {
    id: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Note {
    text: String,
    #[serde(flatten)]
    owner: Option<Owner>,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a note of {} bytes", self.text.len())
    }
}

struct Notes;

impl Machine for Notes {
    type Command = Note;
    type Answer = ();

    fn apply(&self, _: &mut State<'_>, _: Note) -> io::Result<()> {
        Ok(())
    }
}

fn note(len_bytes: usize, owner: Option<u64>) -> Note {
    Note {
        text: "x".repeat(len_bytes),
        owner: owner.map(|id| Owner { id }),
    }
}

/// Starts member 1 as the only voter. No other member answers it.
async fn lead(folder: &Folder) -> Started<Notes> {
    let mut config = TransportConfig::new("notes", 1);
    config.insecure = true;
    let engine = engine_config(&config);
    let network = Network::new().custom(|_, _| Channel::new(Memory::new(Router::new())));
    let transport = Transport::new(config, network).unwrap();
    let member = start(&transport, engine, folder.path(), Notes)
        .await
        .unwrap();
    let voters = BTreeMap::from([(1, BasicNode::default())]);
    member.raft.initialize(voters).await.unwrap();
    let wait = member.raft.wait(None);
    soon(wait.applied_index_at_least(Some(1), "leads"))
        .await
        .unwrap();
    member
}

#[tokio::test]
async fn few_large_entries_cause_a_snapshot() {
    let folder = Folder::new("started");
    let member = lead(&folder).await;
    for _ in 0..20 {
        member.cluster.write(note(4 << 20, None)).await.unwrap();
    }
    let wait = member.raft.wait(None);
    soon(wait.metrics(|it| it.snapshot.is_some(), "has a snapshot"))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_learner_that_has_never_answered_blocks_no_command() {
    let folder = Folder::new("started");
    let Started { raft, cluster, .. } = lead(&folder).await;
    cluster.write(note(1, None)).await.unwrap();

    raft.add_learner(2, BasicNode::default(), false)
        .await
        .unwrap();
    for owner in [Some(0), None] {
        cluster.write(note(1, owner)).await.unwrap();
        raft.client_write(note(1, owner)).await.unwrap();
    }
}
