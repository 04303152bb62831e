//! Near and far connections between the same two endpoints.

use blixard_harness::net::soon;
use blixard_rpc::{
    NetworkConfig, Router, serve,
    transport::iroh::{ALPN, FAR_ALPN, IrohConnector},
};
use iroh::endpoint::ConnectOptions;

#[tokio::test]
async fn a_peer_is_dialled_after_a_far_connection_to_it() {
    let server = serve(Router::new())
        .bind("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let address = server.endpoint().addr();
    for network in [None, Some(NetworkConfig::new())] {
        let builder = NetworkConfig::new().endpoint().clear_ip_transports();
        let endpoint = builder
            .bind_addr("127.0.0.1:0")
            .unwrap()
            .bind()
            .await
            .unwrap();
        let options = ConnectOptions::new().with_additional_alpns(vec![FAR_ALPN.to_vec()]);
        let far = endpoint.connect_with_opts(address.clone(), ALPN, options);
        let far = far.await.unwrap().await.unwrap();
        // The tickets for resuming the TLS session arrive together with this frame.
        soon(async {
            while far.stats().frame_rx.handshake_done == 0 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        let plain = endpoint.connect(address.clone(), ALPN).await;
        assert!(plain.is_err(), "the session was not resumed");
        let connector = network
            .into_iter()
            .fold(IrohConnector::new(endpoint), IrohConnector::network);
        let connection = connector
            .dial(
                server
                    .ticket()
                    .parse::<blixard_rpc::transport::iroh::IrohPeer>()
                    .unwrap(),
            )
            .await
            .unwrap();
        soon(connection.hello()).await.unwrap();
    }
}
