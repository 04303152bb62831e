//! [`Signals`]: requests of the operating system to end the process.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlC, CtrlShutdown, ctrl_c, ctrl_shutdown};

/// Receives Ctrl-C and the signal of a service manager.
#[cfg(unix)]
#[derive(Debug)]
pub struct Signals(Signal, Signal);
/// Receives Ctrl-C and the shutdown of the system.
#[cfg(windows)]
#[derive(Debug)]
pub struct Signals(CtrlC, CtrlShutdown);

impl Signals {
    /// Installs the handlers. From now on, the signals no longer end the process.
    ///
    /// # Errors
    /// Fails if the operating system refuses the handlers.
    pub fn new() -> io::Result<Self> {
        #[cfg(unix)]
        return Ok(Self(
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
        ));
        #[cfg(windows)]
        return Ok(Self(ctrl_c()?, ctrl_shutdown()?));
    }

    /// Lets this process ignore Ctrl-C from now on, because its parent receives the signal too, and decides.
    #[cfg(feature = "grpc")]
    pub(crate) fn leave_interrupt_to_parent() -> io::Result<()> {
        IS_CHILD.store(true, Relaxed);
        // On Windows, a handler lasts only as long as its listener.
        #[cfg(windows)]
        return ctrl_c().map(std::mem::forget);
        #[cfg(unix)]
        return signal(SignalKind::interrupt()).map(drop);
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.0.recv(), if !IS_CHILD.load(Relaxed) => {}
            _ = self.1.recv() => {}
        }
    }
}

static IS_CHILD: AtomicBool = AtomicBool::new(false);
