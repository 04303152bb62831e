//! Runs the conformance suite on each local transport.

use blixard_rpc::{
    Channel, Peer, Router,
    codec::Codec,
    connect, serve,
    setup::Serving,
    testing::conformance::{Connected, Queued},
};
use tokio::io::duplex;

use crate::{peer, protocols::without_link, socket};

const SEND_BUFFER_BYTES: usize = 64 << 10;
const STREAM_WINDOW_BYTES: u32 = 512 << 10;

blixard_rpc::conformance!(local_socket, local_socket);
blixard_rpc::conformance!(byte_stream, byte_stream);
blixard_rpc::conformance!(child, child);
blixard_rpc::conformance!(local_socket_with_grpc, local_socket_with_grpc);

async fn local_socket(router: Router) -> Connected {
    let (folder, path) = socket();
    let server = serve(router).local(path).spawn().await.unwrap();
    let channel = connect(server.ticket()).await.unwrap();
    Connected {
        keep: Box::new(folder),
        ..connected(channel, &server, 1)
    }
}

async fn local_socket_with_grpc(router: Router) -> Connected {
    let (folder, path) = socket();
    let server = serve(router).local(path).grpc_server(without_link);
    let server = server.spawn().await.unwrap();
    let channel = connect(server.ticket()).await.unwrap();
    Connected {
        keep: Box::new(folder),
        codec: Codec::Protobuf,
        ..connected(channel, &server, 1)
    }
}

async fn byte_stream(router: Router) -> Connected {
    let (near, far) = duplex(16 * 1024);
    let server = serve(router).stream(far).spawn().await.unwrap();
    let channel = connect("stream").stream(near).await.unwrap();
    Connected {
        client: Peer::Unknown,
        ..connected(channel, &server, 1)
    }
}

/// The suite watches its handlers, so the child passes the calls back to this process.
async fn child(router: Router) -> Connected {
    let (folder, path) = socket();
    let server = serve(router).local(path).spawn().await.unwrap();
    let relay = peer(&[&format!("relay {}", server.ticket())]);
    let channel = connect("relay").child(relay).await.unwrap();
    Connected {
        keep: Box::new(folder),
        codec: Codec::Protobuf,
        ..connected(channel, &server, 2)
    }
}

fn connected(channel: Channel, server: &Serving, hops: usize) -> Connected {
    Connected {
        channel,
        client: server.peers().sessions()[0].peer().clone(),
        codec: Codec::Postcard,
        queued: Queued::Unknown("the buffers belong to h2 and to the system"),
        ahead_bytes: hops * (STREAM_WINDOW_BYTES as usize + SEND_BUFFER_BYTES),
        keep: Box::new(()),
    }
}
