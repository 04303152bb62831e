//! Relays forward the details of a status as bytes.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use blixard_rpc::{Relay, Router, connect};
use tower::ServiceExt as _;

use super::work::{Way, foreign, start};

#[tokio::test]
async fn details_arrive_unchanged_behind_two_relays() {
    let cases: [(&str, &[u8]); 5] = [
        ("no protobuf", b"row 17 is invalid"),
        ("ordinary", b"\x08\x02\x1a\x06\x0a\x01t\x12\x01v"),
        ("no details", b"\x08\x02"),
        (
            "another code and message",
            b"\x08\x05\x12\x02no\x1a\x03\x0a\x01t",
        ),
        ("an unknown field", b"\x08\x02\x1a\x03\x0a\x01t\x20\x01"),
    ];
    let url = foreign(move |path| {
        let (_, details) = cases[path["/t.S/M".len()..].parse::<usize>().unwrap()];
        vec![
            ("grpc-status", "2".into()),
            ("grpc-status-details-bin", STANDARD_NO_PAD.encode(details)),
        ]
    });
    let exposed =
        start(Router::new().fallback(Relay::new(connect(url.await).await.unwrap()))).await;
    for way in Way::ALL {
        let proxy = start(Router::new().fallback(Relay::new(way.to(&exposed).await))).await;
        let url = format!("http://{}", proxy.grpc_addr().unwrap());
        let stock = tonic::transport::Endpoint::from_shared(url)
            .unwrap()
            .connect_lazy();
        for (at, (name, details)) in cases.into_iter().enumerate() {
            let request = http::Request::post(format!("/t.S/M{at}"))
                .header("content-type", "application/grpc");
            let response = stock
                .clone()
                .oneshot(request.body(tonic::body::Body::empty()).unwrap())
                .await
                .unwrap();
            let status = tonic::Status::from_header_map(response.headers()).unwrap();
            assert_eq!(status.details(), details, "{way:?}, {name}");
        }
    }
}
