//! The Python client and grpcio, each in a process that makes a call for each line of its input.

use std::{env, process::Stdio, sync::Arc};

use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Command,
    sync::Mutex,
};

use super::{Caller, Case, caller, expect};
use crate::Outcome;

/// Returns the script, if `just bench width` has installed its packages and named it.
pub(crate) fn script() -> Option<String> {
    env::var("PEERS_PYTHON").ok()
}

pub(crate) async fn prepare(case: &Case, target: &str, package: &str) -> Outcome<Caller> {
    let mut child = Command::new("python")
        .arg(script().ok_or("no script")?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut input = child.stdin.take().ok_or("no input")?;
    let output = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
    let path = format!("/{package}.Width/Echo{:?}", case.shape);
    let request = case.protobuf();
    let sent_bytes = request.len().to_string();
    let settings = serde_json::to_string(&(target, path, request))? + "\n";
    input.write_all(settings.as_bytes()).await?;
    let client = Arc::new((Mutex::new((input, output)), sent_bytes, child));
    Ok(caller(client, |client| async move {
        let (input, output) = &mut *client.0.lock().await;
        input.write_all(b"\n").await?;
        // The entries of a map may have another order.
        expect(output.next_line().await?.as_ref() == Some(&client.1))
    }))
}
