//! A call goes to the whole address that its caller has written, or is refused.

use blixard_rpc::{
    Dispatch as _,
    call::{Body, Request},
    transport::grpc::Grpc,
};
use tokio::net::TcpListener;
use tonic::transport::Endpoint;

#[tokio::test]
async fn no_part_of_an_origin_or_a_path_is_dropped() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // Answers each call with its path.
    tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        let mut server = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((request, mut respond))) = server.accept().await {
            let head = http::Response::builder()
                .header("grpc-status", "5")
                .header("grpc-message", format!("<{}>", request.uri().path()));
            respond.send_response(head.body(()).unwrap(), true).unwrap();
        }
    });
    let channel = Endpoint::from_shared(url.clone()).unwrap().connect_lazy();
    for (origin, path, expected) in [
        ("", "/a.B/C", "</a.B/C>"),
        ("/", "/a.B/C", "</a.B/C>"),
        ("/staging", "/a.B/C", "</staging/a.B/C>"),
        ("/eu/staging/", "/a.B/C", "</eu/staging/a.B/C>"),
        ("?tenant=7", "/a.B/C", "it has a query"),
        ("/staging?tenant=7", "/a.B/C", "it has a query"),
        ("", "/a.B/C#D", "it contains `#`"),
    ] {
        let client =
            Grpc::new(channel.clone()).with_origin(format!("{url}{origin}").parse().unwrap());
        let status = client
            .dispatch(Request::by_path(path, Body::empty()))
            .await
            .unwrap_err();
        assert!(status.message().contains(expected), "{origin}: {status}");
    }
}
