//! [`ChildPipes`]: the standard input and output of a child process, as the connection of a client.

use std::{
    io::{self, ErrorKind},
    pin::{Pin, pin},
    process::Stdio,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    thread,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{Sleep, sleep},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::{call::GRACE, platform::lock};

#[cfg(not(windows))]
type ToChild = ChildStdin;
#[cfg(not(windows))]
type FromChild = ChildStdout;
#[cfg(windows)]
type ToChild = super::output::Output;
#[cfg(windows)]
type FromChild = Box<dyn AsyncRead + Send + Unpin>;

/// On Windows, tokio uses the pipes on its threads for blocking work. Each child would keep one of them for its reads, and no
/// request could be written while all are busy.
#[cfg(windows)]
fn on_own_threads(input: ChildStdin, output: ChildStdout) -> io::Result<(ToChild, FromChild)> {
    let input = ToChild::start(input.into_owned_handle()?.into(), None, || false)?;
    let output = super::input::Input::forwarded(output.into_owned_handle()?.into());
    thread::Builder::new()
        .name("rpc-child-output".into())
        .spawn(output.until_end)?;
    Ok((input, output.reader))
}

/// The state of the latest child of a channel that has begun to serve.
#[derive(Clone, Default)]
pub(super) enum Fate {
    #[default]
    NoServer,
    /// The child has failed before it served, so it has left no state behind.
    NotStarted(String),
    Running,
    Succeeded,
    /// The reason is the end of a sentence.
    Failed(String),
}

/// A running child. Dropping the value ends the process.
///
/// The child stays in the process group of its parent, so that `ssh` can ask for a password, and Ctrl-C reaches both. The child
/// ignores that signal while it serves.
pub(super) struct ChildPipes {
    input: Option<ToChild>,
    output: FromChild,
    /// `None` only while the value is being dropped.
    child: Option<Child>,
    /// Whether the output has begun like a frame of HTTP/2. Only a server is known to exit at the end of its input.
    is_server: Option<bool>,
    /// Runs from the end of the output or of the process, whichever is noticed first.
    ending: Option<Pin<Box<Sleep>>>,
    /// Held until the process has exited.
    running: TaskTrackerToken,
    /// Each child has its own value, so that an earlier one cannot overwrite it.
    fate: Arc<Mutex<Fate>>,
}

impl ChildPipes {
    pub(super) fn start(
        command: &mut Command,
        running: TaskTrackerToken,
        fate: Arc<Mutex<Fate>>,
    ) -> io::Result<Self> {
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        // The error leaves out the arguments, which may contain secrets.
        let mut child = command.spawn().map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("cannot start {:?}: {error}", command.as_std().get_program()),
            )
        })?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.ok_or(ErrorKind::BrokenPipe)?;
        #[cfg(windows)]
        let (input, output) = on_own_threads(input, output)?;
        Ok(Self {
            input: Some(input),
            output,
            child: Some(child),
            is_server: None,
            ending: None,
            running,
            fate,
        })
    }

    /// Uses the input. If the child has closed it, pretends success: the output and the exit status explain more than "broken pipe".
    fn with_input<T>(
        &mut self,
        if_closed: T,
        poll: impl FnOnce(Pin<&mut ToChild>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match self.input.as_mut().map(|it| poll(Pin::new(it))) {
            None | Some(Poll::Ready(Err(_))) => Poll::Ready(Ok(if_closed)),
            Some(polled) => polled,
        }
    }
}

impl AsyncRead for ChildPipes {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), out.filled().len());
        let read = Pin::new(&mut this.output).poll_read(cx, out)?;
        if let Some(first) = out.filled().get(before) {
            if this.is_server.is_none() && *this.is_server.insert(*first == 0) {
                *lock(&this.fate) = Fate::Running;
            }
            this.ending = None;
            return read.map(Ok);
        }
        // The child keeps the waker, so the future can be dropped.
        let exit = pin!(this.child.as_mut().ok_or(ErrorKind::NotConnected)?.wait()).poll(cx);
        match (read.is_ready(), exit.is_ready()) {
            (false, false) => return Poll::Pending,
            (true, true) => {}
            // The other event usually follows at once. But a child of the child may keep the pipe open.
            _ => ready!(
                this.ending
                    .get_or_insert_with(|| Box::pin(sleep(ENDING_TIME)))
                    .as_mut()
                    .poll(cx)
            ),
        }
        if let Poll::Ready(Ok(status)) = &exit
            && !status.success()
            && this.is_server != Some(true)
        {
            *lock(&this.fate) = Fate::NotStarted(format!("has ended ({status})"));
        }
        Poll::Ready(Err(io::Error::other(match exit {
            Poll::Ready(Ok(status)) => format!("the program has ended ({status})"),
            _ => "the program has closed its standard output".to_owned(),
        })))
    }
}

impl AsyncWrite for ChildPipes {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with_input(bytes.len(), |it| it.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = slices.iter().map(|it| it.len()).sum();
        self.with_input(bytes, |it| it.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.input
            .as_ref()
            .is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_input((), |it| it.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.input = None;
        Poll::Ready(Ok(()))
    }
}

impl Drop for ChildPipes {
    fn drop(&mut self) {
        // tokio kills and reaps a child that is dropped. A server first gets time to save its state. A task would not do for the wait:
        // the end of the runtime would drop it, and so kill a child whose parent merely returns from `main`.
        if let Some(mut child) = self.child.take().filter(|_| self.is_server == Some(true)) {
            let (end, running) = (Instant::now() + GRACE, self.running.clone());
            let fate = Arc::clone(&self.fate);
            let _ = thread::Builder::new()
                .name("rpc-child".into())
                .spawn(move || {
                    let _running = running;
                    let ended = wait(&mut child, end);
                    *lock(&fate) = ended;
                });
        }
    }
}

/// Waits for the exit of a child, and kills it at `end`.
fn wait(child: &mut Child, end: Instant) -> Fate {
    let mut is_killed = false;
    loop {
        let exit = child.try_wait().and_then(|exit| {
            if exit.is_none() && Instant::now() >= end {
                is_killed = true;
                child.start_kill()?;
            }
            Ok(exit)
        });
        return match exit {
            Ok(None) => {
                thread::sleep(Duration::from_millis(10));
                continue;
            }
            Ok(Some(status)) if status.success() => Fate::Succeeded,
            Ok(Some(_)) if is_killed => Fate::Failed(format!(
                "was killed, because it still ran {GRACE:?} after the end of its input"
            )),
            Ok(Some(status)) => Fate::Failed(format!("has ended ({status})")),
            Err(error) => Fate::Failed(format!("cannot be stopped: {error}")),
        };
    }
}

/// Longest wait for the exit status after the end of the output, and for the end of the output after the exit.
const ENDING_TIME: Duration = Duration::from_millis(250);
