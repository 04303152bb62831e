//! The other process of these tests: a node with images, or a node that runs machines.

use std::{
    env,
    error::Error,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use blixard_harness::net::endpoint_of;
use blixard_rpc::{
    Channel, Pool, Router, Status,
    transport::{
        grpc::{GrpcConnector, GrpcServer},
        iroh::{ALPN, IrohPeer, IrohServer},
    },
};
use blixard_services::{
    image::{self, ImageConfig, ImageHost},
    vm::{Accelerator, HostConfig, Qemu, QemuConfig, VmHost},
};
use tokio::net::TcpListener;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["images", folder, key] => {
            let endpoint = endpoint_of(key.parse()?).await;
            let mut config = ImageConfig::new(folder).readers(|_| true).any_provider();
            config.keep_free_bytes = 0;
            let host = ImageHost::open(config, endpoint.clone()).await?;
            let router = Router::new().add(host.server());
            let node = iroh::protocol::Router::builder(endpoint)
                .accept(ALPN, IrohServer::new(router.clone().allow_everyone()))
                .accept(image::ALPN, host.protocol())
                .spawn();
            // The test itself calls over gRPC, because these calls must survive that this process is suspended for a
            // while.
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let address = listener.local_addr()?;
            let _server = GrpcServer::new(router).spawn(listener);
            println!(
                "{} {address}",
                IrohPeer::from(node.endpoint().addr()).ticket()
            );
            std::future::pending().await
        }
        ["vms", folder] => {
            let mut config = QemuConfig::new(folder);
            config.accelerator = Accelerator::Tcg;
            // A node is found by its name: a file of that name, beside the folder, contains its address.
            let beside = Path::new(folder).parent().map(Path::to_owned);
            let pool = Pool::new(GrpcConnector::new());
            let nodes = HostConfig::default().nodes(move |name| {
                let file = beside.as_ref().map(|beside| beside.join(name));
                let address = file.and_then(|file| fs::read_to_string(file).ok());
                let address: Option<SocketAddr> = address.and_then(|it| it.trim().parse().ok());
                let address = address.ok_or_else(|| Status::not_found("there is no such node"))?;
                Ok(Channel::new(pool.channel(address.into())))
            });
            let host = VmHost::open_with(folder, Qemu::open(config)?, nodes).await?;
            let router = Router::new().add(host.server());
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let address = listener.local_addr()?;
            let _server = GrpcServer::new(router).spawn(listener);
            println!("{address}");
            std::future::pending().await
        }
        _ => Err("usage: service_host images <FOLDER> <KEY> | service_host vms <FOLDER>".into()),
    }
}
