//! Local sockets and child processes as targets, and one server on all transports.

use std::{env, net::UdpSocket, process::Command, time::Duration};

use blixard_harness::{secrets::Secrets, tools::find};
use blixard_rpc::{
    Code, Router, connect,
    middleware::Caller,
    serve,
    transport::grpc::{GrpcServer, ServerTls},
};

use crate::user::User;

/// Connects its standard input and output to the socket, as `ssh -W` does.
const BRIDGE: &str = "import os, select, socket
server = socket.socket(socket.AF_UNIX)
server.connect('app.sock')
other = {0: server.fileno(), server.fileno(): 1}
while data := os.read(end := select.select(other, [], [])[0][0], 4096):
    os.write(other[end], data)";

const GREET: &str = r#"foreign.v1.Probe/Greet -d '{"name": "Ada"}'"#;

#[tokio::test(flavor = "multi_thread")]
async fn commands_take_local_sockets_and_children() {
    let mut user = User::new();
    user.write("a bridge.py", BRIDGE);
    user.set("XDG_RUNTIME_DIR", user.path("").display());
    user.serve(
        serve(user.router())
            .local(user.path("app.sock"))
            .inspect(|_: &Caller<'_>| Ok(())),
    )
    .await;
    user.ok("chmod 700 . && blixard target add saved local:app")
        .await;
    for target in ["local:app", r#"--exec "python3 'a bridge.py'""#] {
        assert!(
            user.ok(&format!("blixard list {target}"))
                .await
                .contains("Probe")
        );
        assert!(
            user.ok(&format!("blixard inspect {target}"))
                .await
                .contains(" of user ")
        );
        let _proxy = user
            .start("PROXY", &format!("blixard proxy {target} --listen 0"))
            .await;
        let _expose = user
            .start(
                "EXPOSED",
                &format!("blixard expose {target} --bind 127.0.0.1:0 --allow-everyone"),
            )
            .await;
        for target in [target, "$PROXY", "$EXPOSED"] {
            assert!(
                user.ok(&format!("blixard call {target} {GREET}"))
                    .await
                    .contains("Ada")
            );
        }
    }
    for target in [
        "$TICKET",
        "$URL",
        "saved",
        "local:./app.sock",
        "unix:app.sock",
    ] {
        user.ok(&format!("blixard call {target} {GREET}")).await;
    }
    // The command waits for a child that saves its state. The child must not keep the output open, or the test would wait instead.
    user.write(
        "saves.sh",
        "exec 2>/dev/null; python3 'a bridge.py'; sleep 0.3; touch saved.txt",
    );
    user.ok(&format!(
        "blixard call --exec 'sh saves.sh' {GREET} && test -e saved.txt"
    ))
    .await;
    user.write("fails.sh", "python3 'a bridge.py'; exit 7");
    user.fails(
        &format!("blixard call --exec 'sh fails.sh' {GREET} >/dev/null"),
        1,
        "7",
    )
    .await;
    user.fails("blixard list --exec 'echo Welcome'", 3, "Welcome")
        .await;
    user.fails("blixard list --exec ''", 2, "needs a command")
        .await;
    if find("PYTHON_WITH_GRPC", "python/bin/python").is_some() {
        let stock = "import grpc; print(grpc.insecure_channel('unix:app.sock').unary_unary('/foreign.v1.Probe/Greet')(b''))";
        assert!(
            user.ok(&format!("python -c \"{stock}\""))
                .await
                .contains("Hello")
        );
    }
}

#[tokio::test]
async fn tls_applies_only_to_tcp() {
    let (mut user, secrets) = (User::new(), Secrets::new());
    let [alone, beside_tcp] = [(); 2].map(|()| {
        let tls = ServerTls::new(secrets.server.certificate(), secrets.server.key()).unwrap();
        serve(user.router())
            .local(user.path("app.sock"))
            .grpc_server(|it| GrpcServer::new(it).tls(tls))
    });
    assert!(
        alone
            .spawn()
            .await
            .unwrap_err()
            .message()
            .contains("no TLS")
    );
    user.serve(beside_tcp).await;
    user.ok("blixard list local:./app.sock && ! blixard list $URL")
        .await;
}

#[tokio::test]
async fn offers_are_refused() {
    for connecting in [
        connect("local:./app.sock"),
        connect("local:./a.sock, local:./b.sock"),
        connect("http://127.0.0.1:1"),
        connect("guest").stream(tokio::io::empty()),
        connect("worker").child(Command::new("true")),
    ] {
        let status = connecting.lazy().offer(Router::new()).await.unwrap_err();
        assert!(
            status.code() == Code::InvalidArgument
                && status.message().contains("`offer` needs iroh"),
            "{status}"
        );
    }
}

#[tokio::test]
async fn a_program_goes_on_after_a_failed_start() {
    const IS_CHILD: &str = "BLIXARD_TEST_TAKES_STDIO";
    if env::var_os(IS_CHILD).is_some() {
        let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
        let server = serve(Router::new())
            .stdio()
            .grace(Duration::ZERO)
            .bind(taken.local_addr().unwrap());
        server.spawn().await.unwrap_err();
        // A server that had started would end the process after 5 seconds.
        return tokio::time::sleep(Duration::from_secs(6)).await;
    }
    let output = Command::new(env::current_exe().unwrap())
        .arg("a_program_goes_on_after_a_failed_start")
        .env(IS_CHILD, "1")
        .output()
        .unwrap();
    // The report is on standard error, because the server has taken the standard output.
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(report.contains(" 1 passed"), "{output:?}");
}
