//! The standard input and output of this process, as the connection of a server.

use std::{
    fs::File,
    io::{self, ErrorKind, IsTerminal as _, Read as _},
    process,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream::poll_fn;
use tokio::sync::mpsc;
use tokio_util::{io::StreamReader, sync::CancellationToken};

use super::output::Output;
use crate::{
    platform::{Signals, print_warning},
    transport::grpc::socket::ByteStream,
};

/// Takes the standard input and output away from the rest of the program. The process exits at most `exit_after` after the end
/// of the connection, because a parent that is dead or behind `ssh` cannot kill a child that hangs. A program whose server
/// has `failed` to start decides itself whether it goes on.
///
/// Both are used in blocking mode, because other processes may share them.
pub(crate) fn take_stdio(
    exit_after: Duration,
    failed: CancellationToken,
) -> io::Result<ByteStream> {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    if IS_TAKEN.swap(true, Ordering::Relaxed) {
        return Err(io::Error::other(
            "another server of this process has taken them",
        ));
    }
    if io::stdin().is_terminal() || io::stdout().is_terminal() {
        return Err(io::Error::other(
            "they are a terminal; let a client start this program, and pass -T to ssh",
        ));
    }
    Signals::leave_interrupt_to_parent()?;
    let (input, output) = detach()?;
    // The shutdown of a runtime would wait for a read of `tokio::io::stdin`, and so for the client.
    let (sender, mut chunks) = mpsc::channel(MAX_CHUNKS);
    let unread = sender.downgrade();
    let output = Output::start(output, move || {
        unread
            .upgrade()
            .is_some_and(|sender| sender.capacity() < MAX_CHUNKS)
    })?;
    let end = EndsProcess(exit_after, failed.clone());
    thread::Builder::new()
        .name("rpc-stdin".into())
        .spawn(move || {
            let _end = EndsProcess(exit_after, failed);
            forward(input, sender);
        })?;
    let input = StreamReader::new(poll_fn(move |cx| {
        let _end = &end;
        chunks.poll_recv(cx)
    }));
    Ok(Box::new(tokio::io::join(input, output)))
}

/// Ends the process this long after the value is dropped, unless the token is cancelled.
struct EndsProcess(Duration, CancellationToken);

impl Drop for EndsProcess {
    fn drop(&mut self) {
        static IS_EXITING: AtomicBool = AtomicBool::new(false);
        let (time, failed) = (self.0, self.1.clone());
        let exit = move || {
            thread::sleep(time);
            if !failed.is_cancelled() && !IS_EXITING.swap(true, Ordering::Relaxed) {
                print_warning(&format!(
                    "exiting, because the client on standard input has been gone for {time:?} (`Serve::grace`)"
                ));
                process::exit(1);
            }
        };
        let _ = thread::Builder::new().name("rpc-exit".into()).spawn(exit);
    }
}

/// Afterwards, `println!` and child processes write to standard error, and find no input.
#[cfg(unix)]
fn detach() -> io::Result<(File, File)> {
    use std::os::fd::AsFd as _;

    let input = io::stdin().as_fd().try_clone_to_owned()?;
    let output = io::stdout().as_fd().try_clone_to_owned()?;
    for end in [&input, &output] {
        rustix::io::ioctl_fionbio(end, false)?;
    }
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    rustix::stdio::dup2_stdout(io::stderr())?;
    Ok((input.into(), output.into()))
}

/// Replacing the standard handles would need `unsafe`. The client reports what the program prints.
#[cfg(windows)]
fn detach() -> io::Result<(File, File)> {
    use std::os::windows::io::AsHandle as _;

    let input = io::stdin().as_handle().try_clone_to_owned()?;
    let output = io::stdout().as_handle().try_clone_to_owned()?;
    Ok((input.into(), output.into()))
}

/// Reads the input to its end, also after the server has stopped.
fn forward(mut input: File, chunks: mpsc::Sender<io::Result<Bytes>>) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => return,
            Ok(bytes) => drop(chunks.blocking_send(Ok(Bytes::copy_from_slice(&buffer[..bytes])))),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return drop(chunks.blocking_send(Err(error))),
        }
    }
}

/// Number of reads ahead of the server. They find the end of the input while a handler blocks the runtime.
const MAX_CHUNKS: usize = 1024;

/// Capacity of a pipe on Linux.
const CHUNK_BYTES: usize = 64 * 1024;
