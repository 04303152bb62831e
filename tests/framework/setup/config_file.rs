//! Settings of the gRPC server in a configuration file.

use blixard_rpc::{Router, runner::ServerConfig};
use http::Request;

use crate::transport::grpc::support::{
    raw::{Raw, bytes_value, framed, request},
    target::{Handlers, TargetServer},
};
use blixard_rpc::{reflection::ReflectionClient, transport::iroh::SHUTDOWN_GRACE};

#[tokio::test]
async fn every_grpc_setting_of_the_file_takes_effect() {
    let page = "
        mode = \"grpc\"
        reflection = true
        [grpc]
        listen = \"127.0.0.1:0\"
        compression = \"gzip\"
        web_origins = \"https://app.example.org, http://localhost:1\"
        [grpc.limits]
        max_message_bytes = 100_000
        max_connections = 2
    ";
    let config = ServerConfig::parse(page, "TEST", []).unwrap();
    let router = Router::new().add(TargetServer::new(Handlers::default()));
    let runner = config.runner(router).await.unwrap();
    let running = runner.start().unwrap();
    let address = running.grpc_addr().unwrap();
    let raw = Raw::connect_to(address).await;
    raw.still_works().await;

    let message = framed(&bytes_value(&[7; 10_000]));
    let call = request("Echo").header("grpc-accept-encoding", "gzip");
    let reply = raw.send(call.body(()).unwrap(), &[&message]).await;
    reply.check(0, "");
    assert_eq!(reply.head["grpc-encoding"], "gzip");

    let message = framed(&bytes_value(&[7; 200_000]));
    let reply = raw
        .send(request("Echo").body(()).unwrap(), &[&message])
        .await;
    reply.check(8, "100000");

    for (origin, allowed) in [
        ("https://app.example.org", true),
        ("http://localhost:1", true),
        ("https://example.org", false),
    ] {
        let preflight = Request::options("http://localhost/raw.v1.Target/Echo")
            .header("origin", origin)
            .header("access-control-request-method", "POST");
        let reply = raw.send(preflight.body(()).unwrap(), &[]).await;
        let allowed_origin = reply.head.get("access-control-allow-origin");
        assert_eq!(allowed_origin.is_some(), allowed, "{origin}: {reply:?}");
    }

    let reflection =
        Request::post("http://localhost/grpc.reflection.v1.ServerReflection/ServerReflectionInfo");
    let reflection = reflection.header("content-type", "application/grpc");
    let reply = raw
        .send(reflection.body(()).unwrap(), &[&framed(b"")])
        .await;
    reply.check(0, "");
}

#[tokio::test]
async fn a_file_has_the_defaults_of_serve() {
    let start = async |line: &str, router: Router| {
        let page = format!("mode = 'grpc'\ngrpc.listen = '127.0.0.1:0'\n{line}");
        let config = ServerConfig::parse(&page, "TEST", []).unwrap();
        assert_eq!(config.shutdown_grace, SHUTDOWN_GRACE);
        config.runner(router).await.unwrap().start().unwrap()
    };
    let router = Router::new().add(TargetServer::new(Handlers::default()));
    let with_reflection = router.clone().reflection().unwrap();
    for (line, router, is_listed) in [
        ("", &router, true),
        ("", &with_reflection, true),
        ("reflection = true", &with_reflection, true),
        ("reflection = false", &router, false),
    ] {
        let running = start(line, router.clone()).await;
        let channel = running.connect(running.ticket()).await.unwrap();
        let listed = ReflectionClient::new(channel).services().await;
        assert_eq!(listed.is_ok(), is_listed, "{line:?}: {listed:?}");
    }
}
