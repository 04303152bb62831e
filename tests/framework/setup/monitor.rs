//! Probes and metrics on an address of their own.

use std::{sync::Arc, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{
    Result, Router, iroh_service,
    middleware::{Authorize, Roles},
    serve,
};
use blixard_services::health::Reporter;
use http::Version;
use tokio::{net::TcpStream, sync::Barrier};

use crate::transport::web::client::{fetch, get, request};

#[iroh_service]
trait Work {
    async fn work(&self) -> Result<()>;
}

impl Work for Barrier {
    async fn work(&self) -> Result<()> {
        self.wait().await;
        self.wait().await;
        Ok(())
    }
}

#[tokio::test]
async fn readiness_follows_the_health_service_behind_any_rule() {
    let reporter = Reporter::new();
    let router = Router::new()
        .add(reporter.server())
        .layer(Authorize::new(Roles::new()));
    let server = serve(router).bind("127.0.0.1:0").monitor("127.0.0.1:0");
    let address = server.spawn().await.unwrap().monitor_addr().unwrap();
    for (health, status) in [(true, 200), (false, 503), (true, 200)] {
        if health {
            reporter.set_serving("");
        } else {
            reporter.set_not_serving("");
        }
        assert_eq!(
            [
                get(address, "/readyz").await.0,
                get(address, "/livez").await.0
            ],
            [status, 200]
        );
    }
}

#[tokio::test]
async fn a_draining_server_is_alive_but_not_ready() {
    let barrier = Arc::new(Barrier::new(2));
    let server = serve(WorkServer::new(Arc::clone(&barrier))).grace(Duration::from_secs(60));
    let server = server
        .bind("127.0.0.1:0")
        .monitor("127.0.0.1:0")
        .spawn()
        .await
        .unwrap();
    let (address, client) = (
        server.monitor_addr().unwrap(),
        WorkClient::connect(server.ticket()).await.unwrap(),
    );
    let call = tokio::spawn(async move { client.work().await });
    barrier.wait().await;
    assert_eq!(get(address, "/readyz").await.0, 200);

    let shutdown = tokio::spawn(server.shutdown());
    assert_eq!(
        [
            get(address, "/readyz").await.0,
            get(address, "/livez").await.0
        ],
        [503, 200]
    );
    let in_flight = r#"blixard_rpc_calls_in_flight{side="server",service="Work",method="Work"} 1"#;
    assert!(get(address, "/metrics").await.1.contains(in_flight));
    barrier.wait().await;
    call.await.unwrap().unwrap();
    soon(shutdown).await.unwrap();
    TcpStream::connect(address).await.unwrap_err();
}

#[tokio::test]
async fn neither_idle_clients_nor_foreign_pages_get_in_the_way() {
    let server = serve(Router::new())
        .bind("127.0.0.1:0")
        .monitor("127.0.0.1:0");
    let address = server.spawn().await.unwrap().monitor_addr().unwrap();
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    let (host, languages) = (("host", "example.com"), ("accept-language", "en"));
    for (headers, status) in [
        (&[host][..], 200),
        (&[languages], 200),
        (&[host, languages], 403),
        (&[host, ("user-agent", "Mozilla/5.0")], 403),
        (&[host, ("user-agent", "Prometheus/3.5")], 200),
        (&[("host", "LocalHost.:9090"), languages], 200),
    ] {
        let asked = request("GET /metrics", headers, "");
        assert_eq!(
            soon(fetch(address, Version::HTTP_11, asked)).await.0,
            status
        );
    }
    let second = serve(Router::new())
        .bind("127.0.0.1:0")
        .monitor(address)
        .spawn();
    assert!(
        second
            .await
            .unwrap_err()
            .message()
            .contains("probes and metrics")
    );
}
