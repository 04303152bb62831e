//! The texts that `main` prints if a server cannot start or a client cannot connect.

use std::{fs, net::UdpSocket};

use blixard_harness::{folder::Folder, net::endpoint};
use blixard_rpc::{
    Reach, connect,
    setup::load_or_create_key,
    transport::iroh::{EndpointAddr, IrohPeer, SecretKey},
};

use super::on_loopback;

#[tokio::test]
async fn unreachable_peers() {
    let server = on_loopback().spawn().await.unwrap();
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let foreign = endpoint().await;
    foreign.set_alpns(vec![b"other".to_vec()]);
    let foreign_address = foreign.addr();
    tokio::spawn(async move {
        while let Some(incoming) = foreign.accept().await {
            let _ = incoming.await;
        }
    });
    let unknown = EndpointAddr::new(SecretKey::generate().public());
    let at = |address| unknown.clone().with_ip_addr(address);
    for (peer, why) in [
        (
            at(server.endpoint().bound_sockets()[0]),
            "another key answers at this address; get a new ticket, or start the server with its previous key",
        ),
        (
            at(silent.local_addr().unwrap()),
            "the peer did not answer within 20 seconds; is it running, and is its address right?",
        ),
        (
            unknown.clone(),
            "no address is known for this key; use the peer's ticket, or let the peer publish its address, and give the client the same lookup (`address_lookup`, `local_network`)",
        ),
        (
            foreign_address,
            "the peer answers, but does not serve blixard-rpc",
        ),
    ] {
        let peer = IrohPeer::from(peer);
        let status = connect(peer.ticket())
            .reach(Reach::Direct)
            .await
            .unwrap_err();
        assert_eq!(
            format!("{status:?}"),
            format!("UNAVAILABLE: cannot reach {peer}: {why}; not accepted")
        );
    }
}

#[tokio::test]
async fn malformed_targets() {
    for (target, why) in [
        ("", "is not a ticket, a key, or a URL"),
        ("localhost:50051", "such as http://localhost:50051"),
        ("endpointabc", "the ticket is incomplete"),
        ("ftp://localhost", "neither http nor https"),
    ] {
        let text = connect(target).await.unwrap_err().to_string();
        assert!(
            text.starts_with("INVALID_ARGUMENT") && text.contains(why),
            "{text}"
        );
    }
}

#[tokio::test]
async fn addresses_that_cannot_be_bound() {
    let first = on_loopback().grpc("127.0.0.1:0").spawn().await.unwrap();
    let (udp, tcp) = (
        first.endpoint().bound_sockets()[0],
        first.grpc_addr().unwrap(),
    );
    for (second, why) in [
        (
            on_loopback().bind(udp),
            format!("for iroh: port {} is in use", udp.port()),
        ),
        (
            on_loopback().grpc(tcp),
            format!("for gRPC: port {} is in use", tcp.port()),
        ),
        (
            on_loopback().bind(4919),
            "is not an address with a port".to_owned(),
        ),
    ] {
        let text = format!("{:?}", second.spawn().await.unwrap_err());
        assert!(text.contains(&why) && !text.contains("caused by"), "{text}");
    }
}

#[test]
fn key_files() {
    let folder = Folder::new("setup");
    let file = folder.path().join("server.key");
    let load = || load_or_create_key(&file).map(|key| key.public());
    let keys = std::thread::scope(|scope| {
        [(); 8]
            .map(|()| scope.spawn(load))
            .map(|it| it.join().unwrap().unwrap())
    });
    assert_eq!(keys, [keys[0]; 8]);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);

    let edited = format!(
        "\u{feff}{}\r\n",
        fs::read_to_string(&file).unwrap().to_uppercase()
    );
    let wide: Vec<u8> = edited.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [edited.as_bytes(), &wide] {
        fs::write(&file, content).unwrap();
        assert_eq!(load().unwrap(), keys[0]);
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;

        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(load().unwrap_err().message().contains("chmod 600"));
    }
    for content in ["", &edited[..40]] {
        fs::write(&file, content).unwrap();
        assert!(
            load()
                .unwrap_err()
                .message()
                .contains("server.key: it holds no key")
        );
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
    let status = load_or_create_key(folder.path().join("missing/server.key")).unwrap_err();
    assert!(
        status.message().contains("its folder does not exist"),
        "{status}"
    );
}
