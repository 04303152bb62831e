//! Streams and clients in programs with threads, readers, and no runtime of their own.

use std::{io::Cursor, sync::Arc, thread};

use blixard_rpc::{Status, block_on, call::TrySendError};
use tokio::{io::AsyncReadExt as _, runtime::Runtime};

use super::*;

#[tokio::test]
async fn threads_feed_one_stream_which_is_complete_only_if_all_finish() {
    for finishing in [3, 2] {
        let (sender, numbers) = Streaming::<u32>::strict_channel(1);
        let _: &dyn Sync = &numbers;
        for (number, sender) in (0..).zip(vec![sender; 3]) {
            thread::spawn(move || {
                if sender.blocking_send(number).is_ok() && number < finishing {
                    sender.finish();
                }
            });
        }
        match finishing {
            3 => assert_eq!(numbers.collect().await.unwrap().len(), 3),
            _ => fails(numbers.collect().await, Code::Unknown, "incomplete"),
        }
    }
}

#[test]
fn an_item_that_cannot_be_sent_is_returned() {
    let (sender, numbers) = Streaming::<u32>::strict_channel(1);
    assert_eq!(
        [1, 2].map(|it| sender.try_send(it)),
        [Ok(()), Err(TrySendError::Full(2))]
    );
    drop(numbers);
    assert_eq!(sender.try_send(3), Err(TrySendError::Closed(3)));
    fails(sender.blocking_send(4), Code::Cancelled, "no longer read");
}

#[tokio::test]
async fn bytes_pass_from_a_reader_to_a_reader() {
    let hub = start("hub").await;
    let content: Vec<u8> = (0..251).cycle().take(700_000).collect();
    for way in Way::ALL {
        let client = NodeClient::new(way.connect(&hub, None).await);
        let echoed = client.echo(Streaming::from_reader(Cursor::new(content.clone())));
        let mut read = Vec::new();
        echoed
            .await
            .unwrap()
            .into_reader()
            .read_to_end(&mut read)
            .await
            .unwrap();
        assert!(read == content);
    }
}

#[tokio::test]
async fn neither_an_empty_part_nor_a_failure_looks_like_the_end() {
    let parts = [Ok(vec![]), Ok(vec![1_u8]), Err(Status::data_loss("cut"))];
    let mut reader = Streaming::new(stream::iter(parts)).into_reader();
    assert_eq!(reader.read_u8().await.unwrap(), 1);
    fails(
        reader.read(&mut [0]).await.map_err(Status::from),
        Code::DataLoss,
        "cut",
    );
    fails(
        Streaming::<Bytes>::from_reader(reader).collect().await,
        Code::DataLoss,
        "cut",
    );
}

#[test]
fn a_synchronous_program_connects_once_and_calls_many_times() {
    // `blocking` changes `block_on` for the whole process.
    if !blixard_harness::process::alone() {
        return;
    }
    let servers = Runtime::new().unwrap();
    let mut hub = servers.block_on(start("hub"));
    let held = Arc::new(());
    block_on(async {
        let held = Arc::clone(&held);
        tokio::spawn(async move { (held, pending::<()>().await) });
        name(Way::Iroh.connect(&hub, None).await).await.unwrap();
    });
    assert_eq!(Arc::strong_count(&held), 1, "the tasks end with the future");
    for target in [hub.grpc_url().unwrap(), hub.ticket()] {
        let client =
            NodeClient::new(connect(target).blocking().unwrap()).with(Duration::from_secs(60));
        let mut numbers = block_on(client.follow(0)).unwrap();
        for number in 0..3 {
            assert_eq!(
                block_on(client.visit(&Context::background())).unwrap(),
                number + 1
            );
            assert_eq!(block_on(numbers.next()).unwrap().unwrap(), number);
        }
        hub = servers.block_on(async { stop(hub).await.await });
        let elsewhere = thread::spawn(move || block_on(client.name()));
        assert_eq!(elsewhere.join().unwrap().unwrap(), "restarted");
    }
}

#[test]
fn a_channel_whose_runtime_has_ended_works_or_names_the_cause() {
    let runtime = || Runtime::new().unwrap();
    let servers = runtime();
    let hub = servers.block_on(start("hub"));
    let [iroh, grpc] =
        [Way::Iroh, Way::Grpc].map(|way| runtime().block_on(way.connect(&hub, None)));
    for _ in 0..3 {
        let call =
            |channel: &Channel| runtime().block_on(async { soon(name(channel.clone())).await });
        fails(call(&iroh), Code::FailedPrecondition, "runtime");
        assert_eq!(call(&grpc).unwrap(), "hub");
    }
}

#[tokio::test]
async fn one_sender_that_fails_ends_the_stream_while_another_lives() {
    for code in [Code::Unknown, Code::Aborted] {
        let (sender, numbers) = Streaming::<u32>::strict_channel(1);
        let failing = sender.clone();
        tokio::spawn(async move {
            if code == Code::Aborted {
                failing.fail(Status::aborted("")).await.unwrap();
            }
        });
        let codes = numbers.map(|it| it.unwrap_err().code()).collect::<Vec<_>>();
        assert_eq!(soon(codes).await, [code]);
        fails(sender.send(1).await, Code::Cancelled, "");
    }
}
