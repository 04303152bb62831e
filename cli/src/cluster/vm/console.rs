//! `blixard vm console` and `logs`.

use std::{
    io::{Read as _, stdin},
    thread,
    time::Duration,
};

use blixard_rpc::Streaming;
use blixard_services::vm::{ConsoleRequest, Vms as _};
use bytes::Bytes;
use futures_util::stream::poll_fn;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::machine::Machine;
use crate::{
    cluster::format::word,
    error::{Error, Exit, Result},
    session::interrupt,
};

/// Passes bytes unchanged in both directions, until the machine stops or the user leaves.
pub(super) async fn attach(machine: &Machine) -> Result<()> {
    let Machine {
        vm, vms, output, ..
    } = machine;
    if output.is_json() {
        return Err(Error::usage(
            "a console has no JSON; use `blixard vm logs --follow --json`",
        ));
    }
    if vm.process.is_none() {
        return Err(Error::failed(format!(
            "{} is {}; use `blixard vm start` or `logs`",
            vm.name,
            word(vm.state)
        )));
    }
    let (input, mut typed) = mpsc::channel(QUEUED_READS);
    let _ = input.try_send(Ok(ConsoleRequest {
        name: machine.name(),
        data: Bytes::new(),
    }));
    let mut responses = vms
        .console(Streaming::new(poll_fn(move |cx| typed.poll_recv(cx))))
        .await?;
    let interrupted = interrupt()?;
    output.hint(format!("Connected to {}. Press Ctrl-] to leave.", vm.name));
    let raw = RawMode::enter();
    let ((leave, left), is_terminal) = (oneshot::channel(), raw.is_some());
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(read @ 1..) = stdin().read(&mut buffer) {
            let escape = buffer[..read]
                .iter()
                .position(|byte| is_terminal && *byte == ESCAPE);
            let data = Bytes::copy_from_slice(&buffer[..escape.unwrap_or(read)]);
            if input
                .blocking_send(Ok(ConsoleRequest {
                    name: String::new(),
                    data,
                }))
                .is_err()
            {
                break;
            }
            if escape.is_some() {
                let _ = leave.send(());
                break;
            }
        }
    });
    let copy = async {
        while let Some(response) = responses.next().await {
            output.raw(&response?.data)?;
        }
        Ok(())
    };
    let result = tokio::select! {
        result = copy => result,
        Ok(()) = left => {
            // Lets the last input reach the node before the call is cancelled.
            sleep(LINGER).await;
            Ok(())
        }
        () = interrupted => Err(Error::silent(Exit::Interrupted)),
    };
    drop(raw);
    output.hint("");
    result
}

/// Prints the output line by line, with control characters escaped.
pub(super) async fn logs(machine: &Machine, follow: bool) -> Result<()> {
    let request = ConsoleRequest {
        name: machine.name(),
        data: Bytes::new(),
    };
    let mut responses = machine.vms.console(Streaming::from_iter([request])).await?;
    let print = |line: &mut Vec<u8>| {
        let text = String::from_utf8_lossy(line)
            .trim_end_matches(['\r', '\n'])
            .to_owned();
        line.clear();
        machine.output.result(&json!({ "line": text }), [&text])
    };
    let mut line = Vec::new();
    let copy = async {
        while let Some(response) = responses.next().await {
            for byte in response?.data {
                line.push(byte);
                if byte == b'\n' || line.len() == MAX_LINE_BYTES {
                    print(&mut line)?;
                }
            }
        }
        Result::<()>::Ok(())
    };
    if follow || machine.vm.process.is_none() {
        copy.await?;
    } else {
        timeout(BACKLOG_TIME, copy).await.unwrap_or(Ok(()))?;
    }
    if line.is_empty() {
        Ok(())
    } else {
        print(&mut line)
    }
}

/// Restores the settings of the terminal when it is dropped.
struct RawMode(Termios);

impl RawMode {
    /// Returns `None` if the input is not a terminal.
    fn enter() -> Option<Self> {
        let before = tcgetattr(stdin()).ok()?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

/// Ctrl-], as in telnet and virsh.
const ESCAPE: u8 = 0x1d;
const QUEUED_READS: usize = 1024;
const LINGER: Duration = Duration::from_millis(50);
/// The stream of a running machine does not mark the end of the earlier output.
const BACKLOG_TIME: Duration = Duration::from_secs(1);
const MAX_LINE_BYTES: usize = 4096;
