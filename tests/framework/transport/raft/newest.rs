//! The newest of two streams of a class wins: messages on an older stream never reach the engine, however late they
//! arrive.

use blixard_harness::net::soon;
use blixard_raft_transport::Class;
use blixard_rpc::{
    Channel, Code, Context, Result, Status, Streaming, call::Sender, transport::iroh::IrohConnector,
};
use blixard_services::raft::{MessageBatch, MessageReceipt, Raft as _, RaftClient};

use super::nodes::{Cluster, NAME, Node, Over, numbered};

/// A hand-made stream of batches with one message each.
struct Batches {
    sender: Sender<MessageBatch>,
    receipts: Streaming<MessageReceipt>,
    sent: u64,
}

impl Batches {
    /// Opens a stream, and sends its first message.
    async fn open(client: &RaftClient, first: u64) -> Self {
        let (sender, batches) = Streaming::strict_channel(8);
        sender.send(batch(1, first)).await.unwrap();
        let opening = async {
            client
                .append_messages(&Context::background(), batches)
                .await
        };
        Self {
            sender,
            receipts: soon(opening).await.unwrap(),
            sent: 1,
        }
    }

    async fn send(&mut self, number: u64) {
        self.sent += 1;
        self.sender.send(batch(self.sent, number)).await.unwrap();
    }

    async fn receipt(&mut self) -> Result<u64, Status> {
        let receipt = soon(self.receipts.next()).await.unwrap();
        receipt.map(|receipt| receipt.sequence)
    }
}

fn batch(sequence: u64, number: u64) -> MessageBatch {
    MessageBatch {
        cluster: NAME.to_owned(),
        target: 2,
        sequence,
        messages: vec![numbered(number, 8)],
    }
}

/// Waits until the node has received this many log messages, even if the engine has not taken them yet.
async fn received(node: &Node, messages: u64) {
    soon(async {
        while node.transport.status()[0].classes[Class::LogAppend.index()].received_messages
            < messages
        {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_comes_on_an_older_stream_is_refused() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let connector = IrohConnector::new(nodes[0].endpoint.clone().unwrap());
    let dialled = soon(connector.dial(nodes[1].iroh_peer())).await.unwrap();
    let client = RaftClient::new(Channel::new(dialled));
    let engine = &nodes[1].engine;

    let mut first = Batches::open(&client, 0).await;
    assert_eq!(first.receipt().await.unwrap(), 1);
    let mut second = Batches::open(&client, 1).await;
    assert_eq!(second.receipt().await.unwrap(), 1);
    // This message is delayed, as may happen when a lost connection is replaced.
    first.send(100).await;
    assert_eq!(first.receipt().await.unwrap_err().code(), Code::Aborted);
    second.send(2).await;
    assert_eq!(second.receipt().await.unwrap(), 2);
    assert_eq!(engine.numbers(Class::LogAppend), [0, 1, 2]);

    // The third stream is the newest when its message arrives, and no longer when the engine could take the message.
    engine.log_paused.send_replace(true);
    second.send(3).await;
    received(&nodes[1], 4).await;
    let mut third = Batches::open(&client, 101).await;
    received(&nodes[1], 5).await;
    let mut fourth = Batches::open(&client, 4).await;
    received(&nodes[1], 6).await;
    engine.log_paused.send_replace(false);
    assert_eq!(second.receipt().await.unwrap(), 3);
    assert_eq!(third.receipt().await.unwrap_err().code(), Code::Aborted);
    assert_eq!(fourth.receipt().await.unwrap(), 1);
    assert_eq!(engine.numbers(Class::LogAppend), [0, 1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_stream_does_not_end_another() {
    let nodes = Cluster::default().start(Over::Iroh, 2).await;
    let connector = IrohConnector::new(nodes[0].endpoint.clone().unwrap());
    let dialled = soon(connector.dial(nodes[1].iroh_peer())).await.unwrap();
    let client = RaftClient::new(Channel::new(dialled));

    let mut first = Batches::open(&client, 0).await;
    assert_eq!(first.receipt().await.unwrap(), 1);
    let misdirected = MessageBatch {
        target: 3,
        ..batch(1, 100)
    };
    let batches = Streaming::from_iter([misdirected]);
    let opening = async {
        client
            .append_messages(&Context::background(), batches)
            .await
    };
    let refused = match soon(opening).await {
        Ok(mut receipts) => soon(receipts.next()).await.unwrap().unwrap_err(),
        Err(refused) => refused,
    };
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    first.send(1).await;
    assert_eq!(first.receipt().await.unwrap(), 2);
    assert_eq!(nodes[1].engine.numbers(Class::LogAppend), [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_other_classes_and_members_are_none_the_older() {
    let nodes = Cluster::default().start(Over::Iroh, 3).await;
    for from in [0, 2] {
        let peer = nodes[from].transport.peer(2).unwrap();
        for class in [Class::LogAppend, Class::Election, Class::Heartbeat] {
            peer.send(class, numbered(from as u64, 8)).unwrap();
        }
    }
    soon(nodes[1].engine.until(|delivered| delivered.len() == 6)).await;
    for from in [0, 2] {
        let peer = nodes[from].transport.peer(2).unwrap();
        for class in [Class::LogAppend, Class::Election, Class::Heartbeat] {
            peer.send(class, numbered(10 + from as u64, 8)).unwrap();
        }
    }
    soon(nodes[1].engine.until(|delivered| delivered.len() == 12)).await;
    // The existing streams carried all messages: no stream was cut, and no engine was told of a loss.
    assert!(
        nodes
            .iter()
            .all(|node| node.engine.events.borrow().is_empty())
    );
}
