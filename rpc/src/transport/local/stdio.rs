//! The standard input and output of this process, as the connection of a server.

use std::{
    fs::File,
    io::{self, IsTerminal as _},
    process,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use tokio_util::{io::InspectReader, sync::CancellationToken};

#[cfg(target_os = "linux")]
use super::pipes;
use super::{input::Input, output::Output};
use crate::{
    platform::{Signals, print_warning},
    transport::stream::ByteStream,
};

/// Takes the standard input and output away from the rest of the program. The process exits at most `exit_after` after the end
/// of the connection, because a parent that is dead or behind `ssh` cannot kill a child that hangs. A program whose server
/// has `failed` to start decides itself whether it goes on.
///
/// Both stay in blocking mode, because other processes may share them.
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
    #[cfg(target_os = "linux")]
    let direct = (pipes::input(&input).ok(), pipes::output(&output).ok());
    #[cfg(not(target_os = "linux"))]
    let direct = (None, None);
    let Input {
        reader,
        has_unread,
        until_end,
    } = direct.0.unwrap_or_else(|| Input::forwarded(input));
    let output = Output::start(output, direct.1, has_unread)?;
    let end = EndsProcess(exit_after, failed.clone());
    thread::Builder::new()
        .name("rpc-stdin".into())
        .spawn(move || {
            let _end = EndsProcess(exit_after, failed);
            until_end();
        })?;
    let input = InspectReader::new(reader, move |_| {
        let _end = &end;
    });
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
