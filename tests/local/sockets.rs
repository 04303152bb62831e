//! Local sockets: names, callers, permissions, and what a server finds in its place.

use std::process;

use blixard_rpc::{
    Code, ConnectClient as _, Peer, Router, connect,
    middleware::{Allow, Authorize},
    serve,
};

use crate::{
    fails, peer,
    service::{Handler, Worker as _, WorkerClient, WorkerServer, server},
    socket, soon, start,
};

#[test]
fn processes_find_each_other_by_a_name() {
    let (folder, _) = socket();
    #[cfg(unix)]
    unix::set_mode(folder.path(), 0o700);
    let run = |step: &str| {
        start(
            peer(&[&format!("{step}test-{}", process::id())]).env("XDG_RUNTIME_DIR", folder.path()),
        )
    };
    let (server, _) = run("local ");
    assert_eq!(run("call local:").1, server.0.id().to_string());
}

#[tokio::test]
async fn a_live_server_keeps_its_socket_and_a_dead_one_is_replaced() {
    let (_folder, path) = socket();
    let (first, target) = start(&mut peer(&[&format!("local {}", path.display())]));
    fails(
        server().local(&path).spawn().await,
        Code::Unavailable,
        "in use",
    );
    let client = WorkerClient::connect(&target).await.unwrap();
    let mut items = client.watch().await.unwrap();
    assert_eq!(items.next().await.unwrap().unwrap(), first.0.id());

    drop(first);
    fails(soon(items.next()).await.unwrap(), Code::Unavailable, "");
    fails(
        connect(&target).await,
        Code::Unavailable,
        "is the server running",
    );
    let second = server().local(&target).spawn().await.unwrap();
    assert_eq!(client.process().await.unwrap(), process::id());
    soon(second.shutdown()).await;
    assert!(!path.exists());
}

#[tokio::test]
async fn rules_and_revocations_know_the_caller() {
    let own = Peer::process(process::id());
    for (allowed, is_caller) in [
        (own.clone(), true),
        (Peer::process(process::id() + 1), false),
        (Peer::Unknown, false),
        #[cfg(unix)]
        (Peer::user(unix::user()), true),
        #[cfg(unix)]
        (Peer::user(unix::user() + 1), false),
    ] {
        let (_folder, path) = socket();
        let router = Router::new()
            .add(WorkerServer::new(Handler))
            .layer(Authorize::new(Allow::peers([&allowed])));
        let server = serve(router)
            .local_for_all_users(path)
            .spawn()
            .await
            .unwrap();
        let client = WorkerClient::connect(server.ticket()).await.unwrap();
        let caller = client.caller(&blixard_rpc::Context::background()).await;
        assert_eq!(
            server.peers().revoke(allowed, "enough"),
            usize::from(is_caller)
        );
        if is_caller {
            assert!(caller.unwrap().starts_with(&own.to_string()));
            let again = WorkerClient::connect(server.ticket()).lazy().await.unwrap();
            fails(again.process().await, Code::PermissionDenied, "enough");
        } else {
            fails(caller, Code::PermissionDenied, &own.to_string());
        }
    }
}

#[tokio::test]
async fn no_text_starts_a_program() {
    for target in ["exec:true", "child:true", "stdio:", "local:"] {
        fails(connect(target).await, Code::InvalidArgument, "");
    }
}

#[cfg(unix)]
mod unix {
    use std::{
        fs,
        os::unix::{
            fs::{MetadataExt as _, PermissionsExt as _, symlink},
            net::{UnixDatagram, UnixListener},
        },
        path::Path,
    };

    use tokio::task::JoinSet;

    use super::*;

    pub(super) fn user() -> u32 {
        socket().0.path().metadata().unwrap().uid()
    }

    pub(super) fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[tokio::test]
    async fn only_the_owner_has_permissions_by_default() {
        let (folder, private) = socket();
        let public = folder.path().join("public");
        server()
            .local(&private)
            .local_for_all_users(&public)
            .spawn()
            .await
            .unwrap();
        assert_eq!(
            [private, public].map(|it| it.metadata().unwrap().mode() & 0o777),
            [0o600, 0o666]
        );
    }

    #[tokio::test]
    async fn other_files_are_never_replaced() {
        let (folder, stale) = socket();
        let path = |name: &str| folder.path().join(name);
        drop(UnixListener::bind(&stale).unwrap());
        fs::write(path("file"), "data").unwrap();
        fs::create_dir(path("folder")).unwrap();
        symlink(stale, path("link")).unwrap();
        let _log = UnixDatagram::bind(path("datagrams")).unwrap();
        for (name, reason) in [
            ("file", "another kind"),
            ("folder", "another kind"),
            ("link", "another kind"),
            ("datagrams", "in use"),
            ("missing/socket", "create the folder"),
            (&"long".repeat(30), "107 bytes"),
        ] {
            fails(
                server().local(path(name)).spawn().await,
                Code::Unavailable,
                reason,
            );
        }
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 5);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 8)]
    async fn one_of_several_servers_gets_a_stale_socket() {
        for _ in 0..20 {
            let (_folder, path) = socket();
            tokio::net::UnixSocket::new_stream()
                .unwrap()
                .bind(&path)
                .unwrap();
            let started = JoinSet::from_iter((0..8).map(|_| server().local(&path).spawn()))
                .join_all()
                .await;
            assert_eq!(started.iter().flatten().count(), 1);
        }
    }

    #[tokio::test]
    async fn a_shutdown_leaves_the_socket_of_a_successor() {
        let (_folder, path) = socket();
        let first = server().local(&path).spawn().await.unwrap();
        fs::remove_file(&path).unwrap();
        let second = server().local(&path).spawn().await.unwrap();
        first.shutdown().await;
        connect(second.ticket()).await.unwrap();
    }
}
