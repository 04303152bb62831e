//! A service that checks the keys of its callers itself, as that of Raft does, on a server without a rule.

use blixard_rpc::{
    Code, Peer, Result, Router, connect, iroh_service, serve,
    transport::iroh::{IrohPeer, SecretKey},
};

#[iroh_service]
trait Votes {
    async fn vote(&self, ballot: Vec<u8>) -> Result<usize> {
        Ok(ballot.len())
    }
}

#[iroh_service]
trait Shop {
    async fn buy(&self) -> Result<()> {
        Ok(())
    }
}

impl Votes for Peer {}
impl Shop for () {}

#[tokio::test]
async fn a_known_key_needs_the_ticket_only_for_other_services() {
    let [member, stranger] = [1, 2].map(|it| SecretKey::from_bytes(&[it; 32]));
    let votes = VotesServer::new(Peer::Key(*member.public().as_bytes()))
        .for_known_peers(|it, caller| it == caller);
    let router = Router::new().add(votes).add(ShopServer::new(()));
    let server = serve(router).bind("127.0.0.1:0").spawn().await.unwrap();
    let address = IrohPeer::from(server.endpoint().addr()).ticket();
    let denied = Err(Code::PermissionDenied);
    for (key, target, expected) in [
        (&member, &address, [Ok(()), denied]),
        (&member, &server.ticket(), [Ok(()); 2]),
        (&stranger, &address, [denied; 2]),
    ] {
        let channel = connect(target).key(key.clone()).lazy().await.unwrap();
        let voted = VotesClient::new(channel.clone())
            .vote(vec![0; 1 << 20])
            .await
            .map(drop);
        let bought = ShopClient::new(channel).buy().await;
        assert_eq!(
            [voted, bought].map(|it| it.map_err(|it| it.code())),
            expected
        );
    }
}
