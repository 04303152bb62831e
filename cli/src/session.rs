//! [`Session`]: the calls of a command to its target, with their metadata and their time limit.

use std::{cell::Cell, future::pending, process, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use blixard_rpc::SizeLimits;
use blixard_rpc::{
    Channel, Layer as _, Metadata, Status,
    call::Request,
    middleware::{Next, from_fn},
    setup::Signals,
};
use clap::Args;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    duration,
    error::{Error, Exit, Result},
    target::{Remote, TargetArgs},
};

const MAX_MESSAGE_BYTES: usize = SizeLimits::new().message_bytes();

#[derive(Args, Debug)]
pub(crate) struct SessionArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Metadata of the calls, as 'name: value'; base64 if the name ends with -bin
    #[arg(
        short = 'H',
        long = "header",
        visible_alias = "metadata",
        alias = "rpc-header",
        value_name = "HEADER"
    )]
    headers: Vec<String>,
    /// Deadline of the whole command, such as 1.5, 500ms or 2m
    #[arg(long, visible_alias = "deadline", value_name = "TIME", value_parser = duration::parse)]
    pub(crate) max_time: Option<Duration>,
}

impl SessionArgs {
    /// Runs a command until it ends, its deadline passes, or the user interrupts it.
    pub(crate) async fn run(
        &self,
        command: impl AsyncFnOnce(&Session) -> Result<()>,
    ) -> Result<()> {
        let interrupted = interrupt()?;
        let session = self.open(self.max_time).await?;
        let watchdog = session
            .deadline
            .map(|it| exit_after(sleep_until(it), Exit::Failed));
        let result = tokio::select! {
            biased;
            () = interrupted => Err(Error::silent(Exit::Interrupted)),
            error = session.expired() => Err(error),
            result = command(&session) => result,
        };
        // The time that a child needs to exit does not count against the deadline.
        if let Some(watchdog) = watchdog {
            watchdog.abort();
        }
        let closed = session.remote.close().await;
        result
            .and_then(|value| closed.map(|()| value))
            .map_err(|error| session.remote.advise(error))
    }

    pub(crate) async fn open(&self, max_time: Option<Duration>) -> Result<Session> {
        let (metadata, deadline) = (self.metadata()?, max_time.map(|time| Instant::now() + time));
        let sizes = self.target.sizes.of_client();
        // A low limit is meant for the call, and not for reflection.
        let at_least_default =
            sizes.max_message_bytes(sizes.message_bytes().max(MAX_MESSAGE_BYTES));
        let remote = self.target.open().await?;
        let options = from_fn(move |mut request: Request, next: Next| {
            request.metadata.extend(metadata.clone());
            request.deadline = request.deadline.into_iter().chain(deadline).min();
            next.run(request)
        });
        Ok(Session {
            channel: Channel::new(options.layer(remote.channel())).limits(at_least_default),
            sizes,
            remote,
            deadline,
            is_connected: Cell::new(false),
        })
    }

    fn metadata(&self) -> Result<Metadata> {
        let mut metadata = Metadata::new();
        for header in &self.headers {
            // The errors do not repeat values, which may be secret.
            let (name, value) = header
                .split_once(':')
                .ok_or_else(|| Error::usage("a header has no colon; write -H 'name: value'"))?;
            let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
            let added = if name.ends_with("-bin") {
                let bytes = STANDARD_NO_PAD.decode(value.trim_end_matches('='));
                let bytes = bytes.map_err(|_| {
                    Error::usage(format!(
                        "the header `{name}` ends with -bin; write its value in base64"
                    ))
                })?;
                metadata.append_bin(name, bytes)
            } else {
                metadata.append(name, value)
            };
            added.map_err(|error| Error::usage(error.to_string()))?;
        }
        Ok(metadata)
    }
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) remote: Remote,
    pub(crate) sizes: SizeLimits,
    channel: Channel,
    deadline: Option<Instant>,
    is_connected: Cell<bool>,
}

impl Session {
    /// Connects, and returns the channel for calls.
    pub(crate) async fn connect(&self) -> Result<Channel> {
        if !self.is_connected.get() {
            self.remote.ready().await?;
            self.is_connected.set(true);
        }
        Ok(self.channel.clone())
    }

    async fn expired(&self) -> Error {
        match self.deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => pending().await,
        }
        if self.is_connected.get() {
            Status::deadline_exceeded("not finished in time; raise --max-time to wait longer")
                .into()
        } else {
            let status = Status::deadline_exceeded(
                "not connected in time; run `blixard doctor` with this target, or raise --max-time",
            );
            Error {
                exit: Exit::Unreachable,
                ..status.into()
            }
        }
    }
}

pub(crate) fn signals() -> Result<Signals> {
    Signals::new().map_err(|error| Error::failed(format!("cannot handle signals: {error}")))
}

/// Returns a future that resolves at Ctrl-C or SIGTERM.
pub(crate) fn interrupt() -> Result<impl Future<Output = ()>> {
    let (mut for_command, mut for_process) = (signals()?, signals()?);
    exit_after(async move { for_process.next().await }, Exit::Interrupted);
    Ok(async move { for_command.next().await })
}

/// Ends the process shortly after an event. The command cannot react itself while the reader of its output pauses.
fn exit_after(
    event: impl Future<Output = ()> + Send + 'static,
    exit: Exit,
) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        event.await;
        sleep(Duration::from_secs(1)).await;
        process::exit(exit as i32);
    })
}
