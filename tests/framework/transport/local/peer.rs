//! The other process of the tests. Its arguments are steps, which it takes in order.

mod service;

use std::{env, error::Error, future::pending, process::Command};

use blixard_rpc::{ConnectClient as _, Relay, Router, connect, serve};

use tokio::runtime::Builder;

use crate::service::{Worker as _, WorkerClient, server};

fn main() -> Result<(), Box<dyn Error>> {
    if let Some(target) =
        env::args().find_map(|step| step.strip_prefix("note-blocking ").map(str::to_owned))
    {
        // The client is never dropped, like one in a `static`.
        let client = Box::leak(Box::new(WorkerClient::connect(target).lazy().blocking()?));
        for _ in 0..100 {
            blixard_rpc::block_on(client.note());
        }
        return Ok(());
    }
    let mut runtime = if env::args().any(|step| step == "workers") {
        Builder::new_multi_thread()
    } else {
        Builder::new_current_thread()
    };
    let runtime = runtime.max_blocking_threads(1).enable_all().build()?;
    if env::args().any(|step| step == "static") {
        return Box::leak(Box::new(runtime)).block_on(take_steps());
    }
    if env::args().any(|step| step == "named-thread") {
        let steps = move || runtime.block_on(take_steps()).map_err(|it| it.to_string());
        let thread = std::thread::Builder::new().name("reporter".to_owned());
        return Ok(thread
            .spawn(steps)?
            .join()
            .expect("the steps do not panic")?);
    }
    runtime.block_on(take_steps())
}

async fn take_steps() -> Result<(), Box<dyn Error>> {
    for step in env::args().skip(1) {
        match step.split_once(' ').unwrap_or((&step, "")) {
            ("stdio", _) => server().stdio().await?,
            ("local", name) => server().local(name).await?,
            ("call", target) => {
                println!("{}", WorkerClient::connect(target).await?.process().await?)
            }
            ("relay", target) => {
                serve(Router::new().fallback(Relay::new(connect(target).await?)))
                    .stdio()
                    .await?
            }
            ("parent", _) => {
                let mut command = Command::new(env::current_exe()?);
                command.args(["stdio", "log saved", "hang"]);
                let mut items = WorkerClient::connect("worker")
                    .child(command)
                    .await?
                    .watch()
                    .await?;
                println!("{:?}", items.next().await);
                items.next().await;
            }
            ("workers" | "static" | "named-thread", _) => {}
            ("exit", code) => std::process::exit(code.parse()?),
            (how @ ("note" | "note-and-close" | "note-in-task"), target) => {
                let client = WorkerClient::connect(target).lazy().await?;
                let notes = async move {
                    for _ in 0..100 {
                        client.note().await;
                    }
                    client
                };
                match how {
                    "note" => drop(notes.await),
                    "note-in-task" => tokio::spawn(async { drop(notes.await) }).await?,
                    _ => println!("closed: {}", notes.await.close().await.is_ok()),
                }
            }
            ("all-in-task", target) => {
                let target = target.to_owned();
                tokio::spawn(async {
                    let client = WorkerClient::connect(target).lazy().await?;
                    client.note().await;
                    Ok::<_, blixard_rpc::Status>(())
                })
                .await??;
            }
            ("note-to-group", targets) => {
                let group = blixard_rpc::Group::connect(targets.split('|'))
                    .lazy()
                    .await?;
                for (_, member) in group.members() {
                    WorkerClient::new(member).note().await;
                }
                if let [(_, first), _] = &group.members()[..] {
                    println!("flushed: {}", first.flush().await.is_ok());
                }
            }
            ("relative", name) => {
                let server = server().local(name).spawn().await?;
                connect(server.ticket()).await?;
            }
            ("print", text) => println!("{text}"),
            ("log", text) => eprintln!("{text}"),
            ("hang", _) => pending().await,
            _ => return Err("unknown step".into()),
        }
    }
    Ok(())
}
