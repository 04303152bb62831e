//! Lets the runtime of a child use its pipes directly, so that a call wakes no further thread.
//!
//! Linux can open a pipe a second time. The new file does not block, while other processes keep the mode of the one that they share.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
    sync::Arc,
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    io::{ioctl_fionread, retry_on_intr},
};
use tokio::net::unix::pipe::OpenOptions;

use super::input::Input;

/// Fails unless the file is a pipe without a name. If a named one has lost its writer, a new reader would wait for the next one.
fn path(file: &File) -> io::Result<String> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let is_pipe = fs::read_link(&path)?.to_string_lossy().starts_with("pipe:");
    is_pipe
        .then_some(path)
        .ok_or_else(|| io::ErrorKind::Unsupported.into())
}

/// Fails unless the input is a pipe that this process may open.
pub(super) fn input(input: &File) -> io::Result<Input> {
    let reader = OpenOptions::new().open_receiver(path(input)?)?;
    let watched = Arc::new(input.try_clone()?);
    let unread = Arc::clone(&watched);
    Ok(Input {
        reader: Box::new(reader),
        has_unread: Box::new(move || ioctl_fionread(&unread).is_ok_and(|bytes| bytes > 0)),
        // The end of a pipe is reported without being asked for, and also before its data was read.
        until_end: Box::new(move || {
            let _ = retry_on_intr(|| poll(&mut [PollFd::new(&watched, PollFlags::empty())], None));
        }),
    })
}

/// Fails unless the output is a pipe that this process may open.
pub(super) fn output(output: &File) -> io::Result<File> {
    let sender = OpenOptions::new().open_sender(path(output)?)?;
    sender.into_nonblocking_fd().map(File::from)
}
