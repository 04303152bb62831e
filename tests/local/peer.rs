//! The other process of the tests. Its arguments are steps, which it takes in order.

mod service;

use std::{env, error::Error, future::pending, process::Command};

use blixard_rpc::{ConnectClient as _, Relay, Router, connect, serve};

use crate::service::{Worker as _, WorkerClient, server};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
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
            ("print", text) => println!("{text}"),
            ("log", text) => eprintln!("{text}"),
            ("hang", _) => pending().await,
            _ => return Err("unknown step".into()),
        }
    }
    Ok(())
}
