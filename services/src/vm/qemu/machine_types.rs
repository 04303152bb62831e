//! [`MachineTypes`]: the versions of the machine type `q35` that the installed QEMU supports.

use std::{path::Path, process::Stdio, sync::Mutex, time::Duration};

use tokio::{process::Command, time::Instant};

use super::system::{Limit, active_timeout};

/// Remembers the list of QEMU for a short time, because QEMU can be upgraded while the daemon runs.
#[derive(Debug, Default)]
pub(crate) struct MachineTypes(Mutex<Option<(Instant, Vec<String>)>>);

impl MachineTypes {
    /// Returns the supported types, starting with the default. The list is empty if QEMU does not report it.
    pub(crate) async fn list(&self, binary: &Path, limit: &Limit) -> Vec<String> {
        let known = self.0.lock().expect("no holder panics").clone();
        if let Some((at, types)) = known
            && at.elapsed() < VALID
        {
            return types;
        }
        let mut help = Command::new(binary);
        help.args(["-machine", "help"]).stdin(Stdio::null());
        let Some(Ok(output)) = active_timeout(PATIENCE, limit.read(&mut help)).await else {
            return Vec::new();
        };
        let types = parse(&String::from_utf8_lossy(&output.stdout));
        if !types.is_empty() {
            *self.0.lock().expect("no holder panics") = Some((Instant::now(), types.clone()));
        }
        types
    }

    /// Makes the next call of [`list`](Self::list) ask QEMU.
    pub(crate) fn forget(&self) {
        *self.0.lock().expect("no holder panics") = None;
    }
}

/// Parses lines such as `q35  Standard PC (Q35 + ICH9, 2009) (alias of pc-q35-7.2)` and `pc-q35-7.1  Standard PC (Q35 + ICH9, 2009)`.
fn parse(help: &str) -> Vec<String> {
    let default = help.lines().find_map(|line| {
        let (_, alias) = line.strip_prefix("q35 ")?.split_once("(alias of ")?;
        Some(alias.split_once(')')?.0)
    });
    let names = help.lines().filter_map(|line| line.split(' ').next());
    let others = names.filter(|name| name.starts_with("pc-q35-") && Some(*name) != default);
    let all = default.into_iter().chain(others);
    all.map(str::to_owned).collect()
}

const VALID: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(10);
