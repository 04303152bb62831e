//! Join tokens for clients, and tokens that are not accepted.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use blixard_harness::folder::Folder;
use blixard_node::replica::api::{KvError, Node, NodeClient};
use blixard_node::{
    admin::{join::join, status::Admin},
    cluster::{
        token::Token,
        tokens::{Tokens as _, TokensClient},
    },
};
use blixard_rpc::{
    Channel, Code, Context, Status,
    transport::iroh::{IrohConnector, SecretKey, bind, presets},
};
use blixard_services::{
    cluster::{ClusterAdmin, ClusterAdminClient, NewPeer, NewToken, PeerRole},
    status::{NodeStatus, NodeStatusClient},
};
use rcgen::{KeyPair, PublicKeyData};

use super::{Cluster, patiently, revoked::until_role};

fn viewer(valid_for: Option<Duration>) -> NewToken {
    NewToken {
        role: PeerRole::Viewer,
        valid_for,
        ..NewToken::default()
    }
}

/// Joins with a new folder, and returns the error.
async fn refused(token: &str) -> String {
    let folder = Folder::new("refused");
    patiently(join(token, folder.path(), None, None))
        .await
        .unwrap_err()
        .to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_joins_and_is_removed() {
    let cluster = Cluster::start("clients", 1).await;
    let admin = ClusterAdminClient::new(cluster.admin.channels[&1].clone());
    let token = admin.create_token(viewer(None)).await.unwrap().token;
    let folder = Folder::new("client");
    patiently(join(&token, folder.path(), None, None))
        .await
        .unwrap();
    let client = Admin::of(folder.path()).await.unwrap();
    let channel = client.channels[&1].clone();
    patiently(NodeStatusClient::new(channel.clone()).cluster())
        .await
        .unwrap();
    let change = ClusterAdminClient::new(channel.clone())
        .remove(1)
        .await
        .unwrap_err();
    assert_eq!(change.code(), Code::PermissionDenied, "{change}");

    // The token works once.
    let used = refused(&token).await;
    assert!(used.contains("has used the token"), "{used}");
    let again = join(&token, folder.path(), None, None)
        .await
        .unwrap_err()
        .to_string();
    assert!(again.contains("is not empty"), "{again}");

    let listed = admin.list().await.unwrap().clients.pop().unwrap();
    assert_eq!(listed.role, PeerRole::Viewer);
    assert!(admin.revoke(listed.name).await.unwrap().changed);
    let status = NodeStatusClient::new(channel).cluster().await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_tokens_are_refused_with_the_reason() {
    let cluster = Cluster::start("tokens", 1).await;
    let admin = ClusterAdminClient::new(cluster.admin.channels[&1].clone());

    // The response to a used token may have been lost, so the peer may repeat the call with its key.
    let token: Token = admin
        .create_token(viewer(None))
        .await
        .unwrap()
        .token
        .parse()
        .unwrap();
    let call = async |secret: &SecretKey, key: &SecretKey| -> Result<_, Status> {
        let endpoint = bind(presets::Minimal, secret.clone()).await.unwrap();
        let member = token.peers().next().unwrap();
        let connection = IrohConnector::new(endpoint).dial(member).await?;
        let peer = NewPeer {
            key: key.public().to_string(),
            certificate_key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .unwrap()
                .subject_public_key_info()
                .into(),
            ..NewPeer::default()
        };
        ClusterAdminClient::new(Channel::new(connection))
            .join(&Context::background(), peer)
            .await
    };
    let (first, second) = (SecretKey::generate(), SecretKey::generate());
    for proved in [&token.secret, &first] {
        let joined = patiently(call(proved, &first)).await.unwrap();
        assert_eq!((joined.role, joined.node), (PeerRole::Viewer, None));
    }
    for (proved, named) in [
        (&token.secret, &second),
        (&token.secret, &first),
        (&first, &second),
    ] {
        let status = patiently(call(proved, named)).await.unwrap_err();
        assert_eq!(status.code(), Code::AlreadyExists, "{status}");
    }

    // A stranger, and a token with another secret, learn nothing.
    let status = patiently(call(&SecretKey::generate(), &second))
        .await
        .unwrap_err();
    assert!(status.message().contains("has no role here"), "{status}");
    let unknown = refused(
        &Token {
            secret: SecretKey::generate(),
            ..token.clone()
        }
        .to_string(),
    )
    .await;
    assert!(
        unknown.contains("no member of the cluster has accepted the token"),
        "{unknown}"
    );
    assert!(unknown.contains("after it was revoked"), "{unknown}");
    let altered = refused(&token.to_string().replace('0', "1")).await;
    assert!(
        altered.contains("not a token, or it was altered"),
        "{altered}"
    );

    let token = admin
        .create_token(viewer(Some(Duration::from_secs(1))))
        .await
        .unwrap();
    let left = token.expires_at.unwrap().duration_since(SystemTime::now());
    tokio::time::sleep(left.unwrap_or_default()).await;
    let expired = refused(&token.token).await;
    assert!(expired.contains("the token has expired"), "{expired}");

    let days = Some(Duration::from_secs(31 * 24 * 60 * 60));
    for (token, code) in [
        (viewer(days), Code::InvalidArgument),
        (NewToken::default(), Code::InvalidArgument),
        (
            NewToken {
                id: Some(7),
                ..viewer(None)
            },
            Code::InvalidArgument,
        ),
        (
            NewToken {
                role: PeerRole::Node,
                id: Some(1),
                ..viewer(None)
            },
            Code::AlreadyExists,
        ),
        (
            NewToken {
                role: PeerRole::Node,
                id: Some(7),
                replace: true,
                ..viewer(None)
            },
            Code::NotFound,
        ),
    ] {
        let status = admin.create_token(token).await.unwrap_err();
        assert_eq!(status.code(), code, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_cannot_access_reserved_keys() {
    let cluster = Cluster::start("reserved", 1).await;
    let store = NodeClient::new(cluster.admin.channels[&1].clone());
    let key = || "\0blixard/admission".to_owned();
    for result in [
        store.put(key(), String::new()).await.map(drop),
        store.get(key()).await.map(drop),
        store.local(key()).await.map(drop),
    ] {
        match result {
            Err(KvError::Other(status)) => assert_eq!(status.code(), Code::PermissionDenied),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_end_with_their_issuer() {
    let cluster = Cluster::start("issuers", 2).await;
    let first = ClusterAdminClient::new(cluster.admin.channels[&1].clone());
    patiently(first.transfer(1)).await.unwrap();
    let admin = NewToken {
        role: PeerRole::Admin,
        ..viewer(None)
    };
    let token = first.create_token(admin).await.unwrap().token;
    let folder = Folder::new("second-admin");
    patiently(join(&token, folder.path(), None, None))
        .await
        .unwrap();
    let name = first.list().await.unwrap().clients.pop().unwrap().name;

    // The issuer is recorded by the leader, and through a follower.
    let (second, mut spare) = (Admin::of(folder.path()).await.unwrap(), Vec::new());
    for channel in second.channels.values() {
        until_role(channel).await;
        let member = ClusterAdminClient::new(channel.clone());
        spare.push(member.create_token(viewer(None)).await.unwrap().token);
    }
    let kept = first.create_token(viewer(None)).await.unwrap().token;
    let tokens = TokensClient::new(cluster.admin.channels[&2].clone());
    let listed = tokens.list().await.unwrap();
    assert_eq!(listed.iter().filter(|it| it.issuer == name).count(), 2);
    assert_eq!(
        tokens.revoke(listed[0].id.clone()).await.unwrap().used_by,
        name
    );

    first.revoke(name).await.unwrap();
    // The follower may not know of the removal yet.
    let follower = ClusterAdminClient::new(second.channels[&2].clone());
    let late = follower.create_token(viewer(None)).await.unwrap_err();
    assert_eq!(late.code(), Code::PermissionDenied, "{late}");
    assert_eq!(tokens.list().await.unwrap(), listed[3..]);

    // The first administrator loses the role in the access file.
    let file = cluster.folder.path().join("peers.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, text.replace("\"admin\"", "\"operator\"")).unwrap();
    for id in [1, 2] {
        cluster.reload(id, "done").await;
    }
    for token in spare.iter().chain([&kept]) {
        let error = refused(token).await;
        assert!(error.contains("PERMISSION_DENIED"), "{error}");
    }
}
