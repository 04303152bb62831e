//! Calls that wait for their server, and subscriptions that outlive it.

use blixard_rpc::{
    CallOptions, Group, Layer as _, Status,
    middleware::Retry,
    transport::iroh::{EndpointAddr, IrohPeer},
};
use futures_util::{FutureExt as _, future::join_all};

use super::*;

/// Returns a channel of each kind to `server`, and the channel of `hub` to the key of `server`.
async fn channels(server: &Serving, hub: &Serving) -> [Channel; 5] {
    let (ticket, url) = (server.ticket(), server.grpc_url().unwrap());
    [
        connect(&ticket).lazy().await.unwrap(),
        connect(&url).lazy().await.unwrap(),
        connect(&ticket).or(&url).lazy().await.unwrap(),
        Group::connect([&url]).lazy().await.unwrap().channel(),
        hub.peers().channel(server.id()),
    ]
}

/// Returns the clients of both ways to wait.
fn waiting(channels: &[Channel], seconds: u64) -> Vec<NodeClient> {
    let options = CallOptions::new().deadline(Duration::from_secs(seconds));
    let clients = |it: &Channel| {
        [
            NodeClient::new(it.clone()).with(options.clone().wait_for_server()),
            NodeClient::new(Channel::new(Retry::new().layer(it.clone()))).with(&options),
        ]
    };
    channels.iter().flat_map(clients).collect()
}

#[test]
fn calls_of_all_shapes_wait_until_the_server_starts_or_their_deadline_passes() {
    on_virtual_time(async |same| {
        let (server, hub) = (same("first").spawn().await.unwrap(), start("hub").await);
        let channels = channels(&server, &hub).await;
        server.shutdown().await;
        let restart = same("restarted").spawn().map(Result::unwrap);
        let patient = waiting(&channels, 60).into_iter().map(async |client| {
            let echoed = async {
                client
                    .echo(Streaming::from_iter([Bytes::from("a")]))
                    .await?
                    .collect()
                    .await
            };
            let (name, numbers, echoed, ()) =
                tokio::join!(client.name(), client.follow(5), echoed, client.note());
            assert_eq!(name.unwrap(), "restarted");
            assert_eq!(numbers.unwrap().next().await.unwrap().unwrap(), 5);
            assert_eq!(echoed.unwrap(), ["a"]);
            client.flush().await.unwrap();
        });
        // Longer than one attempt to connect over iroh.
        let hasty = waiting(&channels, 7).into_iter().map(async |client| {
            fails(client.name().await, Code::DeadlineExceeded, "");
        });
        tokio::join!(join_all(patient), async {
            join_all(hasty).await;
            restart
                .await
                .connect(hub.ticket())
                .offer(node("restarted"))
                .await
                .unwrap()
        });
    });
}

#[test]
fn a_retry_without_a_deadline_or_with_a_number_of_attempts_gives_up() {
    on_virtual_time(async |_| {
        let channel = connect("unix:/missing/socket").lazy().await.unwrap();
        let client = |retry: Retry| NodeClient::new(Channel::new(retry.layer(channel.clone())));
        fails(
            soon(client(Retry::new()).name()).await,
            Code::Unavailable,
            "cannot reach",
        );
        for attempts in [2, 4] {
            let counted =
                client(Retry::new().max_attempts(attempts)).with(Duration::from_secs(600));
            fails(
                soon(counted.name()).await,
                Code::Unavailable,
                "cannot reach",
            );
        }
        assert!(matches!(channel.state(), ChannelState::Failed(why) if why.contains("missing")));
    });
}

#[tokio::test]
async fn a_subscription_continues_after_a_restart_without_gaps_or_repeats() {
    for way in [Way::Iroh, Way::Grpc] {
        let server = start("first").await;
        let client = NodeClient::new(way.connect(&server, None).await);
        let mut numbers = Streaming::resume(
            10,
            async move |from| client.follow(from).await,
            |last| last + 1,
        );
        assert_eq!(numbers.next().await.unwrap().unwrap(), 10);
        let rest = numbers.take(5).map(Result::unwrap).collect::<Vec<_>>();
        let (rest, _) = tokio::join!(soon(rest), async { stop(server).await.await });
        assert_eq!(rest, [11, 12, 13, 14, 15]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_ends_with_its_stream_or_with_a_lasting_error() {
    for end in [None, Some(Code::OutOfRange)] {
        let numbers: Streaming<u32> = Streaming::resume(
            0,
            move |from| async move {
                let end = if from < 2 {
                    Some(Code::Unavailable)
                } else {
                    end
                };
                let items = [Ok(from)]
                    .into_iter()
                    .chain(end.map(|code| Err(Status::new(code, ""))));
                Ok::<_, Status>(Streaming::new(stream::iter(items)))
            },
            |last| last + 1,
        );
        let items: Vec<_> = numbers.map(|it| it.map_err(|it| it.code())).collect().await;
        assert_eq!(items, Vec::from_iter((0..3).map(Ok).chain(end.map(Err))));
    }
}

#[tokio::test]
async fn closing_a_channel_ends_the_calls_that_wait() {
    let channel = connect("unix:/missing/a,unix:/missing/b")
        .lazy()
        .await
        .unwrap();
    let client = NodeClient::new(channel).with(CallOptions::new().wait_for_server());
    let (waited, closed) = tokio::join!(biased; soon(client.name()), client.close());
    closed.unwrap();
    fails(waited, Code::FailedPrecondition, "closed");
}

#[tokio::test]
async fn a_waiting_call_finds_a_member_while_another_is_being_dialled() {
    let (server, silent) = (
        start("first").await,
        std::net::UdpSocket::bind("127.0.0.1:0").unwrap(),
    );
    let silent_at = EndpointAddr::new(server.id()).with_ip_addr(silent.local_addr().unwrap());
    let group = Group::connect([
        IrohPeer::from(silent_at).ticket(),
        server.grpc_url().unwrap(),
    ]);
    let restart = stop(server).await;
    let client = waiting(&[group.lazy().await.unwrap().channel()], 15).remove(0);
    let (name, _) = tokio::join!(
        client.name(),
        sleep(Duration::from_millis(300)).then(|()| restart)
    );
    assert_eq!(name.unwrap(), "restarted");
}
