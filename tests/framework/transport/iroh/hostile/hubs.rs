//! Servers that misuse the services which their client offers.

use blixard_harness::net::{endpoint, soon};
use blixard_rpc::{
    Code,
    transport::iroh::{AcceptConfig, IrohConnector, IrohServer},
    wire::Hello,
};
use iroh::endpoint::ConnectionError;

use crate::transport::iroh::hostile::{
    raw::{
        HELLO_ID, NONE, PONG, PROTOCOL, Reply, end, frame, hello, lane_request, ping, read_frame,
        read_reply, until, written,
    },
    target::Seen,
};

#[tokio::test]
async fn a_flood_is_refused_with_the_name_of_the_limit_and_a_violation_ends_all_calls() {
    let (hub, seen, mut config) = (endpoint().await, Seen::default(), AcceptConfig::default());
    config.connection.max_calls = 8;
    let agent = IrohConnector::new(endpoint().await).offer(IrohServer::with_config(
        seen.router().allow_everyone(),
        config,
    ));
    let accepted = async {
        let connection = hub.accept().await.unwrap().await.unwrap();
        let (mut send, mut recv) = connection.accept_bi().await.unwrap();
        let offer = Hello::decode(&read_frame(&mut recv).await.unwrap().unwrap().1).unwrap();
        assert_eq!(
            (offer.max_calls, &*offer.services[0].0),
            (8, "hostile.v1.Target")
        );
        let pong = frame(PONG, NONE, HELLO_ID, &written(|out| hello().encode(out)));
        send.write_all(&pong).await.unwrap();
        (connection, (send, recv))
    };
    let (_agent, (connection, _lane)) = tokio::join!(agent.dial(hub.addr()), accepted);
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    let flood = (1..=1000).flat_map(|id| lane_request(id, "Park", &[]));
    send.write_all(&[ping(), flood.collect()].concat())
        .await
        .unwrap();
    let tolerated = 2 * 8 + 64;
    for _ in tolerated..1000 {
        let reply = soon(read_reply(&mut recv)).await;
        assert!(
            matches!(&reply, Reply::Status(Code::ResourceExhausted, why) if why.contains("Limits::max_calls")),
            "{reply:?}"
        );
    }
    assert_eq!(seen.running(), tolerated);
    send.write_all(&end(1)).await.unwrap();
    let closed = soon(connection.closed()).await;
    assert!(
        matches!(&closed, ConnectionError::ApplicationClosed(it) if it.error_code.into_inner() == PROTOCOL),
        "{closed}"
    );
    until("the handlers are dropped", || seen.running() == 0).await;
}
