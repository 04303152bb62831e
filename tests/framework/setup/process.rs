//! Whole programs: signals, restarts, and the log at their end.

use std::{env, process::Stdio, time::Duration};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{ConnectClient, connect, serve};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
};

use super::{Mirror as _, MirrorClient, MirrorServer, Plain, caller, on_loopback};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the other tests run this program as a process"]
async fn program() {
    let Ok(role) = env::var("SETUP_ROLE") else {
        return;
    };
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    if role == "server" {
        let server = serve(MirrorServer::new(Plain)).key_file("server.key");
        server.grace(Duration::from_secs(60)).await.unwrap();
    } else {
        let server = on_loopback().spawn().await.unwrap();
        caller(connect(server.ticket()).await.unwrap()).await;
    }
}

#[tokio::test]
async fn the_first_ticket_works_after_every_kind_of_end() {
    let folder = Folder::new("setup");
    let mut first = None;
    for signal in [Signal::KILL, Signal::TERM, Signal::INT] {
        let mut server = start(&folder, "server");
        let ticket = first.get_or_insert(ticket(&mut server).await);
        let client = MirrorClient::connect(ticket).await.unwrap();
        let numbers = client.count(Duration::from_millis(500)).await.unwrap();
        send(&server, signal);
        if signal == Signal::KILL {
            server.wait().await.unwrap();
        } else {
            assert_eq!(numbers.collect().await.unwrap(), [1, 2]);
            ends_quietly(server).await;
        }
    }
}

#[tokio::test]
async fn a_second_signal_ends_the_wait() {
    let folder = Folder::new("setup");
    let mut server = start(&folder, "server");
    let client = MirrorClient::connect(ticket(&mut server).await)
        .await
        .unwrap();
    let _numbers = client.count(Duration::from_secs(600)).await.unwrap();
    send(&server, Signal::TERM);
    send(&server, Signal::INT);
    ends_quietly(server).await;
}

#[tokio::test]
async fn a_program_that_closes_nothing_logs_no_error() {
    ends_quietly(start(&Folder::new("setup"), "both")).await;
}

fn start(folder: &Folder, role: &str) -> Child {
    Command::new(env::current_exe().unwrap())
        .args(["--exact", "setup::process::program", "--ignored", "--quiet"])
        .env("SETUP_ROLE", role)
        .current_dir(folder.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

async fn ticket(server: &mut Child) -> String {
    let mut lines = BufReader::new(server.stdout.as_mut().unwrap()).lines();
    loop {
        let line = soon(lines.next_line()).await.unwrap().unwrap();
        if line.starts_with("endpoint") || line.starts_with("http") {
            return line;
        }
    }
}

fn send(process: &Child, signal: Signal) {
    kill_process(
        Pid::from_raw(process.id().unwrap().cast_signed()).unwrap(),
        signal,
    )
    .unwrap();
}

async fn ends_quietly(process: Child) {
    let output = soon(process.wait_with_output()).await.unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && log.contains("serving") && !log.contains("ERROR"),
        "{output:?}"
    );
}
