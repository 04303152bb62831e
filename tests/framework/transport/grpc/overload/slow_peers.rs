//! Slow peers delay only their own calls, and no longer than until the deadline.

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Context, Streaming,
    transport::grpc::{GrpcConfig, GrpcConnector},
};
use bytes::Bytes;

use crate::transport::grpc::support::{
    frames::{Kind, Raw as Frames, call, data, frame},
    raw::{Raw, bytes_value, framed, read, request},
    target::{Target, TargetClient, serve, serve_with},
};

#[tokio::test]
async fn a_reader_that_does_not_read_holds_its_call_until_the_deadline() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    // An endless stream of messages of 64 KiB. One message fills the window, and then the handler waits.
    let pour = |timeout: &str| {
        let request = request("Pour").header("grpc-timeout", timeout);
        request.body(()).unwrap()
    };
    let mut send = raw.0.clone();
    let (response, mut stream) = send.send_request(pour("300m"), false).unwrap();
    stream
        .send_data(framed(&[0x10, 0x80, 0x80, 4]), true)
        .unwrap();
    let mut body = soon(response).await.unwrap().into_body();
    soon(subject.on_start.notified()).await;
    raw.still_works().await;
    soon(subject.ended(1)).await;
    // The server resets the stream, because it cannot send the status before the unread messages.
    let reset = soon(async {
        loop {
            match body.data().await {
                Some(Ok(chunk)) => drop(chunk),
                Some(Err(error)) => return error.reason(),
                None => return None,
            }
        }
    });
    assert_eq!(reset.await, Some(h2::Reason::CANCEL));
    raw.still_works().await;
}

#[tokio::test]
async fn many_unread_responses_block_no_other_call() {
    let (server, subject) = serve().await;
    let raw = Raw::connect(&server).await;
    let mut held = Vec::new();
    for _ in 0..200 {
        // An endless stream of messages of 32 KiB.
        let mut send = raw.0.clone().ready().await.unwrap();
        let call = request("Pour").body(()).unwrap();
        let (response, mut stream) = send.send_request(call, false).unwrap();
        stream
            .send_data(framed(&[0x10, 0x80, 0x80, 2]), true)
            .unwrap();
        held.push(response);
    }
    // The client receives the headers of each response, and as many messages as fit into the window of the stream.
    let mut bodies = Vec::new();
    for response in held {
        bodies.push(soon(response).await.unwrap().into_body());
    }
    raw.still_works().await;
    drop(bodies);
    soon(subject.ended(200)).await;
    raw.still_works().await;
}

#[tokio::test]
async fn a_request_may_arrive_byte_by_byte() {
    let (server, _) = serve().await;
    let raw = Raw::connect(&server).await;
    let message = framed(&bytes_value(b"slow"));
    let mut send = raw.0.clone();
    let call = request("Echo").body(()).unwrap();
    let (response, mut stream) = send.send_request(call, false).unwrap();
    for at in 0..message.len() {
        raw.still_works().await;
        let last = at + 1 == message.len();
        stream.send_data(message.slice(at..at + 1), last).unwrap();
    }
    let reply = soon(read(response)).await;
    reply.check(0, "");
    assert_eq!(reply.body, message);
}

#[tokio::test]
async fn a_client_without_a_handshake_is_disconnected() {
    use tokio::io::AsyncReadExt;

    let config = GrpcConfig {
        handshake_timeout: std::time::Duration::from_millis(200),
        max_handshakes: 2,
        ..Default::default()
    };
    let (server, _) = serve_with(config).await;
    let address = server.local_addr().unwrap();
    let mut silent = Vec::new();
    for _ in 0..10 {
        silent.push(tokio::net::TcpStream::connect(address).await.unwrap());
    }
    // This client waits for the silent clients, but only until their handshakes time out.
    soon(async { Raw::connect(&server).await.still_works().await }).await;
    for mut stream in silent {
        let mut bytes = Vec::new();
        let _ = soon(stream.read_to_end(&mut bytes)).await;
    }
}

/// Number of unread messages in each of [`STREAMS`] streams. They fit into the window of a stream, but all streams together have more
/// frames than `h2` allows to wait.
const MESSAGES: usize = 30_000;
const STREAMS: usize = 5;

#[tokio::test]
async fn small_unread_requests_block_no_other_call() {
    let (server, subject) = serve().await;
    let mut raw = Frames::connect(&server).await;
    let streams: Vec<u32> = (0..STREAMS as u32).map(|at| 2 * at + 1).collect();
    for stream in &streams {
        raw.send(&call(*stream, "Hold")).await;
        // Each message has a frame of its own.
        raw.send(&data(*stream, &framed(b""), false).repeat(MESSAGES))
            .await;
    }
    raw.send(&frame(Kind::PING, 0, 0, &[7; 8])).await;
    raw.wait_for(|frame| frame.kind == Kind::PING && frame.flags == 1)
        .await;
    assert_eq!(subject.begun(), STREAMS);
    Raw::connect(&server).await.still_works().await;

    // All messages arrive once the handlers read them.
    subject.release.send_replace(true);
    for stream in streams {
        raw.send(&data(stream, &framed(b""), true)).await;
        let answer = raw
            .wait_for(|frame| frame.stream == stream && frame.kind == Kind::DATA)
            .await;
        let mut expected = vec![8];
        prost::encoding::encode_varint(MESSAGES as u64 + 1, &mut expected);
        assert_eq!(answer.payload, framed(&expected));
    }
}

#[tokio::test]
async fn reset_requests_return_their_window() {
    let (server, subject) = serve().await;
    let mut raw = Frames::connect(&server).await;
    // Together these requests are more than twice as large as the window of the connection.
    let rounds = 160;
    for at in 0..rounds {
        let stream = 2 * at + 1;
        raw.send(&call(stream, "Hold")).await;
        let block = framed(&[0; 995]);
        let most = data(stream, &block, false).repeat(500);
        raw.send(&most).await;
        raw.send(&frame(Kind::RST_STREAM, 0, stream, &[0, 0, 0, 8]))
            .await;
    }
    raw.send(&call(2 * rounds + 1, "Sum")).await;
    raw.send(&data(2 * rounds + 1, &framed(&[8, 1]), true))
        .await;
    let answer = raw
        .wait_for(|frame| frame.stream == 2 * rounds + 1 && frame.kind == Kind::DATA)
        .await;
    assert_eq!(answer.payload, framed(&[8, 1]));
    soon(subject.ended(rounds as usize)).await;
}

#[tokio::test]
async fn small_unread_responses_block_no_other_call() {
    let (server, _) = serve().await;
    let peer = server.local_addr().unwrap().into();
    let dialled = GrpcConnector::new().dial(&peer).await.unwrap();
    let client = TargetClient::new(Channel::new(dialled));
    let mut held = Vec::new();
    for _ in 0..STREAMS {
        held.push(soon(client.drip(MESSAGES as u64)).await.unwrap());
    }
    // Gives the messages time to arrive. Their arrival cannot be observed, but other calls are answered all the time.
    for _ in 0..MESSAGES / 10 {
        let answer = soon(client.echo("a".into())).await;
        assert_eq!(answer.unwrap(), "a");
    }
    for responses in held {
        let all = soon(responses.collect()).await.unwrap();
        assert_eq!(all.len(), MESSAGES);
    }
}

/// Number of unread response streams, unless `BLIXARD_UNREAD_STREAMS` names another number, up to 4000. Each stream has a window of 512
/// KiB. In earlier versions 64 unread streams stopped the connection.
const UNREAD_STREAMS: usize = 200;

/// Minimum number of bytes that arrive on each stream: the window of a stream on a connection with many streams.
const UNREAD_BYTES: u64 = 64 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_streams_block_no_other_call() {
    const ITEM_BYTES: u64 = 16 * 1024;

    let streams = std::env::var("BLIXARD_UNREAD_STREAMS");
    let streams = streams.map_or(UNREAD_STREAMS, |streams| streams.parse().unwrap());
    let (server, subject) = serve().await;
    let peer = server.local_addr().unwrap().into();
    let dialled = GrpcConnector::new().dial(&peer).await.unwrap();
    let client = TargetClient::new(Channel::new(dialled));
    let cx = Context::background();
    let mut held = Vec::new();
    for _ in 0..streams {
        held.push(soon(client.pour(&cx, 0, ITEM_BYTES)).await.unwrap());
    }
    // More data than the windows of the unread streams together: these streams wait, and other calls are answered.
    for _ in 0..5 {
        let large = Bytes::from(vec![7; 1 << 20]);
        assert_eq!(soon(client.echo(large.clone())).await.unwrap(), large);
    }
    for stream in &mut held {
        for _ in 0..UNREAD_BYTES / ITEM_BYTES {
            let item = soon(stream.next()).await.unwrap().unwrap();
            assert_eq!(item.len() as u64, ITEM_BYTES);
        }
    }
    drop(held);
    soon(subject.ended(streams)).await;
    assert_eq!(soon(client.echo("a".into())).await.unwrap(), "a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_uploads_block_no_other_call() {
    // In earlier versions 64 unread uploads stopped the connection.
    const UPLOADS: usize = 150;

    let (server, subject) = serve().await;
    let peer = server.local_addr().unwrap().into();
    let dialled = GrpcConnector::new().dial(&peer).await.unwrap();
    let client = TargetClient::new(Channel::new(dialled));
    let mut held = Vec::new();
    for _ in 0..UPLOADS {
        let client = client.clone();
        held.push(tokio::spawn(async move {
            let item = Bytes::from(vec![7; 16 * 1024]);
            let items = Streaming::from_iter((0..32).map(move |_| item.clone()));
            client.hold(&Context::background(), items).await
        }));
    }
    while subject.begun() < UPLOADS {
        soon(subject.on_start.notified()).await;
    }
    for _ in 0..5 {
        let large = Bytes::from(vec![7; 1 << 20]);
        assert_eq!(soon(client.echo(large.clone())).await.unwrap(), large);
    }
    subject.release.send_replace(true);
    for upload in held {
        assert_eq!(soon(upload).await.unwrap().unwrap(), 32);
    }
}
