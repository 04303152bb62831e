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

/// Windows lets only a privileged process give its pipe to another user. Wine lets every process do so.
#[cfg(windows)]
#[tokio::test]
async fn the_pipe_of_another_user_gets_no_calls() {
    use blixard_rpc::transport::grpc::{GrpcServer, Listener};
    use interprocess::{
        local_socket::{self, GenericFilePath, ListenerOptions, tokio::prelude::*},
        os::windows::{
            local_socket::ListenerOptionsExt as _, security_descriptor::SecurityDescriptor,
        },
    };

    struct Pipe(local_socket::tokio::Listener);

    impl Listener for Pipe {
        type Io = local_socket::tokio::Stream;

        async fn accept(&mut self) -> std::io::Result<(Self::Io, Peer)> {
            Ok((self.0.accept().await?, Peer::Unknown))
        }
    }

    let name = format!(r"\\.\pipe\taken-{}", process::id());
    let security = widestring::u16cstr!("O:S-1-5-21-1-2-3-4242D:P(A;;GA;;;WD)");
    let Ok(pipe) = ListenerOptions::new()
        .name(name.as_str().to_fs_name::<GenericFilePath>().unwrap())
        .security_descriptor(SecurityDescriptor::deserialize(security).unwrap())
        .create_tokio()
    else {
        return eprintln!("skipped: this process cannot create a pipe for another user");
    };
    let router = Router::new().add(WorkerServer::new(Handler));
    let _server = GrpcServer::new(router).spawn(Pipe(pipe));
    let named = format!("local:{name}?owner=S-1-5-21-1-2-3-4242");
    fails(
        connect(format!("local:{name}")).await,
        Code::Unavailable,
        &named,
    );
    WorkerClient::connect(named)
        .await
        .unwrap()
        .process()
        .await
        .unwrap();
}

#[cfg(unix)]
mod unix {
    use std::{
        fs,
        os::unix::{
            fs::{MetadataExt as _, PermissionsExt as _, chown, symlink},
            net::{UnixDatagram, UnixListener},
        },
        path::Path,
    };

    use blixard_rpc::transport::grpc::{GrpcPeer, GrpcServer};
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
    async fn an_inherited_socket_that_is_open_to_all_admits_only_its_owner() {
        use std::os::unix::process::CommandExt as _;

        if user() != 0 {
            return eprintln!("skipped: only root can start a process of another user");
        }
        let (folder, _) = socket();
        set_mode(folder.path(), 0o755);
        let program = folder.path().join("peer");
        fs::copy(peer(&[]).get_program(), &program).unwrap();
        let router = Router::new().add(WorkerServer::new(Handler));
        let rule = Authorize::new(Allow::peers([Peer::user(0), Peer::user(4242)]));
        let ban = |caller: &blixard_rpc::middleware::Caller<'_>| match caller.peer() {
            Peer::Local { user, .. } if *user != Some(7) => Ok(()),
            _ => Err(blixard_rpc::Status::permission_denied("banned")),
        };
        for (name, router, mode, is_admitted) in [
            ("open", router.clone(), 0o666, false),
            ("group", router.clone(), 0o660, true),
            ("everyone", router.clone().allow_everyone(), 0o666, true),
            ("rule", router.clone().layer(rule), 0o666, true),
            ("ban", router.layer(Authorize::new(ban)), 0o666, false),
        ] {
            let path = folder.path().join(name);
            let listener = tokio::net::UnixListener::bind(&path).unwrap();
            set_mode(&path, mode);
            let _server = GrpcServer::new(router).spawn(listener);
            let target = format!("unix:{}", path.display());
            WorkerClient::connect(&target)
                .await
                .unwrap()
                .process()
                .await
                .unwrap();

            let mut other = process::Command::new(&program);
            other.arg(format!("call {target}")).uid(4242).gid(0);
            let output = tokio::task::spawn_blocking(move || other.output());
            let output = output.await.unwrap().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), is_admitted, "{name}: {error}");
            assert_eq!(error.contains("admits only its own user"), !is_admitted);
        }
    }

    #[tokio::test]
    async fn the_socket_of_another_user_in_a_shared_folder_gets_no_calls() {
        if user() != 0 {
            return eprintln!("skipped: only root can give a socket to another user");
        }
        let (shared, _) = socket();
        fs::create_dir(shared.path().join("folder")).unwrap();
        for (name, taken) in [("a.sock", "a.sock"), ("folder/a.sock", "folder")] {
            let _server = server()
                .local(shared.path().join(name))
                .spawn()
                .await
                .unwrap();
            let target = format!("local:{}/{name}", shared.path().display());
            chown(shared.path().join(taken), Some(4242), None).unwrap();
            set_mode(shared.path(), 0o755);
            connect(&target).await.unwrap();

            set_mode(shared.path(), 0o1777);
            let named = format!("{target}?owner=4242");
            fails(connect(&target).await, Code::Unavailable, &named);
            fails(
                connect(format!("{target}?owner=7")).await,
                Code::Unavailable,
                &named,
            );
            connect(named).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_target_of_grpc_is_a_uri() {
        let (folder, _) = socket();
        let _server = server()
            .local(folder.path().join("a b%20.sock"))
            .spawn()
            .await
            .unwrap();
        for scheme in ["unix:", "unix://"] {
            let target = format!("{scheme}{}/a%20b%2520.sock", folder.path().display());
            let printed = target.parse::<GrpcPeer>().unwrap().to_string();
            for target in [target, printed] {
                connect(target).await.unwrap();
            }
        }
        fails(
            connect("unix:%00name").await,
            Code::InvalidArgument,
            "unix-abstract:",
        );
        fails(connect("unix:/%ff").await, Code::InvalidArgument, "%25");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_client_reaches_the_abstract_namespace() {
        let name = format!("\0test {}", process::id());
        let router = Router::new().add(WorkerServer::new(Handler));
        let _server = GrpcServer::new(router).spawn(tokio::net::UnixListener::bind(name).unwrap());
        let target = format!("unix-abstract:test%20{}", process::id());
        assert_eq!(target.parse::<GrpcPeer>().unwrap().to_string(), target);
        let client = WorkerClient::connect(&target).await.unwrap();
        assert_eq!(client.process().await.unwrap(), process::id());
        fails(
            server().local(target).spawn().await,
            Code::InvalidArgument,
            "every user could call",
        );
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_client_waits_while_the_backlog_is_full() {
        let (_folder, path) = socket();
        let socket = tokio::net::UnixSocket::new_stream().unwrap();
        socket.bind(&path).unwrap();
        let listener = socket.listen(0).unwrap();
        let _first = tokio::net::UnixStream::connect(&path).await.unwrap();
        let target = format!("local:{}", path.display());
        let serve_late = async {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            GrpcServer::new(Router::new().add(WorkerServer::new(Handler))).spawn(listener)
        };
        let (channel, _server) = tokio::join!(soon(connect(target)), serve_late);
        WorkerClient::new(channel.unwrap()).process().await.unwrap();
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

#[cfg(unix)]
#[test]
fn the_ticket_of_a_relative_socket_works_in_a_deep_folder() {
    let (folder, _) = socket();
    let deep = folder.path().join("d".repeat(120));
    std::fs::create_dir(&deep).unwrap();
    let output = peer(&["relative ./control.sock"])
        .current_dir(deep)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
