//! [`HealthChecks`]: runs the health checks of a machine, each in its own task. [`Tally`] counts consecutive results.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::vm::{
    api::{HealthCheck, Probe, VmHealth, VmState, validate},
    backend::{Agent, Console, Heard},
    records::Record,
};

/// Health checks of one machine. They only run while the machine runs.
#[derive(Debug)]
pub(crate) struct HealthChecks {
    tasks: JoinSet<()>,
    /// Checks that are being run, in the order of their tasks.
    checks: Vec<(HealthCheck, Tally)>,
    sender: mpsc::Sender<Report>,
    receiver: mpsc::Receiver<Report>,
    /// Addresses that the checks may reach in addition to the forwarded ports of the machine.
    exceptions: Arc<[SocketAddr]>,
}

/// Outcome of one check, with its index in `checks`.
#[derive(Debug)]
struct Report {
    index: usize,
    /// Results that belong to a previous process never arrive, because their channel was replaced.
    result: Outcome,
}

#[derive(Debug)]
enum Outcome {
    Answered(Result<(), String>),
    /// The keeper must ask the process, because only the keeper has access to it.
    Process,
}

/// Result of [`HealthChecks::next`].
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Ask the process, and pass the answer to [`HealthChecks::count`] with this index.
    AskProcess(usize),
    /// A check has changed to this health. The fields are its name, its health, and the message of the failure.
    Health(String, VmHealth, String),
}

impl HealthChecks {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        Self {
            tasks: JoinSet::new(),
            checks: Vec::new(),
            sender,
            receiver,
            exceptions: Arc::default(),
        }
    }

    /// Sets the addresses that the checks may reach in addition to the forwarded ports of the machine.
    pub(crate) fn with_exceptions(mut self, exceptions: Arc<[SocketAddr]>) -> Self {
        self.exceptions = exceptions;
        self
    }

    /// Checks whether a health check may reach its address.
    pub(crate) fn reach(&self, check: &HealthCheck, record: &Record) -> blixard_rpc::Result<()> {
        validate::reach(&check.probe, &record.listeners(), &self.exceptions)
    }

    /// Starts, continues or stops the checks according to the state of the machine.
    pub(crate) fn update(
        &mut self,
        record: &Record,
        console: Option<&Arc<Console>>,
        agent: impl Fn() -> Option<Arc<dyn Agent>>,
    ) {
        // The record forgets the health of a check that was disabled for a moment, which the keeper may not have seen.
        for (check, tally) in &mut self.checks {
            let status = record.health_checks.iter().find(|it| it.check == *check);
            tally.health = status.map_or(VmHealth::Unspecified, |it| it.health);
        }
        let wanted: Vec<HealthCheck> = match (record.life.state, console) {
            (VmState::Running, Some(_)) => record
                .health_checks
                .iter()
                .filter(|status| !status.check.disabled)
                // A text that was already seen does not have to be waited for.
                .filter(|status| !record.heard.contains(&status.check.name))
                .map(|status| status.check.clone())
                .collect(),
            _ => Vec::new(),
        };
        if wanted.iter().eq(self.checks.iter().map(|(check, _)| check)) {
            return;
        }
        // Results that are still in the channel belong to the previous checks or the previous process.
        self.tasks = JoinSet::new();
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        (self.sender, self.receiver) = (sender, receiver);
        let known = std::mem::take(&mut self.checks);
        for check in wanted {
            let same = known.iter().find(|(before, _)| *before == check);
            let tally = same.map_or_else(Tally::default, |(_, tally)| *tally);
            let index = self.checks.len();
            let (sender, console) = (self.sender.clone(), console.map(Arc::clone));
            let agent = agent();
            // An older version or another node, with other exceptions, may have accepted the check.
            let reach = self.reach(&check, record);
            self.checks.push((check.clone(), tally));
            self.tasks.spawn(async move {
                if check.is_heard_once()
                    && let Some(console) = &console
                {
                    return listen(&check, console, index, &sender).await;
                }
                loop {
                    sleep(or_default(check.interval, INTERVAL)).await;
                    let result = match &reach {
                        Ok(()) => ask(&check, console.as_ref(), agent.as_deref()).await,
                        Err(status) => Outcome::Answered(Err(status.message().to_owned())),
                    };
                    if sender.send(Report { index, result }).await.is_err() {
                        return;
                    }
                }
            });
        }
    }

    /// Waits for the next result that needs an action. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Verdict {
        loop {
            let Some(Report { index, result }) = self.receiver.recv().await else {
                // Unreachable: `self` owns a sender.
                std::future::pending().await
            };
            match result {
                Outcome::Process => return Verdict::AskProcess(index),
                Outcome::Answered(result) => {
                    if let Some(verdict) = self.count(index, result) {
                        return verdict;
                    }
                }
            }
        }
    }

    /// Counts a result. Returns a verdict if the health of the check changes.
    pub(crate) fn count(&mut self, index: usize, result: Result<(), String>) -> Option<Verdict> {
        let (check, tally) = self.checks.get_mut(index)?;
        let health = tally.count(check, result.is_ok())?;
        let message = result.err().unwrap_or_default();
        Some(Verdict::Health(check.name.clone(), health, message))
    }
}

/// Numbers of consecutive results, and the health that follows from them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    health: VmHealth,
    failures: u32,
    successes: u32,
}

impl Tally {
    /// Counts a result. Returns the new health if it changes.
    fn count(&mut self, check: &HealthCheck, ok: bool) -> Option<VmHealth> {
        let limit = |limit: u32, default: u32| if limit == 0 { default } else { limit };
        let (count, limit, verdict) = if ok {
            self.failures = 0;
            let limit = match check.is_heard_once() {
                true => 1,
                false => limit(check.successes, SUCCESSES),
            };
            (&mut self.successes, limit, VmHealth::Healthy)
        } else {
            self.successes = 0;
            let limit = limit(check.failures, FAILURES);
            (&mut self.failures, limit, VmHealth::Unhealthy)
        };
        *count = count.saturating_add(1);
        if *count < limit || self.health == verdict {
            return None;
        }
        self.health = verdict;
        Some(verdict)
    }
}

/// Waits for a text that is printed once, without missing any output. Every interval without the text counts as a failure.
async fn listen(
    check: &HealthCheck,
    console: &Console,
    index: usize,
    sender: &mpsc::Sender<Report>,
) {
    let Probe::Console { pattern, .. } = &check.probe else {
        return;
    };
    let patience = or_default(check.interval, INTERVAL) + or_default(check.timeout, TIMEOUT);
    let mut heard = std::pin::pin!(console.appears(pattern.as_bytes(), console.begins()));
    loop {
        let result = match timeout(patience, &mut heard).await {
            Ok(true) => Ok(()),
            // The machine has ended, or its process does not answer.
            Ok(false) => return,
            // The text may have been printed before the console was connected.
            Err(_) if console.heard() == Heard::Later => continue,
            Err(_) => Err("the text has not appeared on its console yet".to_owned()),
        };
        let over = result.is_ok();
        let result = Outcome::Answered(result);
        if sender.send(Report { index, result }).await.is_err() || over {
            return;
        }
    }
}

async fn ask(
    check: &HealthCheck,
    console: Option<&Arc<Console>>,
    agent: Option<&dyn Agent>,
) -> Outcome {
    let patience = or_default(check.timeout, TIMEOUT);
    let attempt = async {
        match &check.probe {
            Probe::Http { address, path } => http(address, path).await,
            Probe::Tcp { address } => TcpStream::connect(address)
                .await
                .map(drop)
                .map_err(|error| format!("{address} takes no connection: {error}")),
            Probe::Console { send, pattern } => {
                let Some(console) = console else {
                    return Err("it has no console".to_owned());
                };
                let from = console.written();
                let typed = Bytes::copy_from_slice(send.as_bytes());
                console
                    .send(typed)
                    .await
                    .map_err(|status| status.message().to_owned())?;
                match console.appears(pattern.as_bytes(), from).await {
                    true => Ok(()),
                    false => Err("its console is closed".to_owned()),
                }
            }
            Probe::Guest { program, arguments } => {
                let agent = agent.ok_or("it has no agent")?;
                command(agent, &check.name, program, arguments).await
            }
            Probe::Process | Probe::Unknown => Ok(()),
        }
    };
    if check.probe == Probe::Process {
        return Outcome::Process;
    }
    Outcome::Answered(match timeout(patience, attempt).await {
        Ok(answered) => answered,
        Err(_) => Err(format!("nothing came within {patience:?}")),
    })
}

/// Runs a command in the guest. After a failure, the message contains the end of its output.
async fn command(
    agent: &dyn Agent,
    check: &str,
    program: &str,
    arguments: &[String],
) -> Result<(), String> {
    let ran = agent.run(check.to_owned(), program.to_owned(), arguments.to_vec());
    let ran = ran.await.map_err(|status| status.message().to_owned())?;
    let how = match ran.code {
        Some(0) => return Ok(()),
        Some(code) => format!("{program} ended with code {code}"),
        None => format!("{program} was ended by a signal"),
    };
    let said = &ran.said[ran.said.len().saturating_sub(MAX_OUTPUT_BYTES)..];
    let said = String::from_utf8_lossy(said);
    Err(match said.trim() {
        "" => how,
        said => format!("{how}; it said: {}", said.escape_debug()),
    })
}

/// Sends one `GET` request and reads only the status of the response. A redirect is not followed, because it may lead to any address.
async fn http(address: &str, path: &str) -> Result<(), String> {
    let path = if path.is_empty() { "/" } else { path };
    let attempt = async {
        let mut stream = TcpStream::connect(address).await?;
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        while answer.len() < STATUS_BYTES {
            let mut buffer = [0; STATUS_BYTES];
            match stream.read(&mut buffer).await? {
                0 => break,
                read => answer.extend_from_slice(&buffer[..read]),
            }
        }
        Ok::<_, io::Error>(answer)
    };
    let answer = attempt
        .await
        .map_err(|error| format!("{address} does not answer: {error}"))?;
    let text = answer.get(..STATUS_BYTES).unwrap_or_default();
    let status = text.strip_prefix(b"HTTP/1.").and_then(|rest| {
        std::str::from_utf8(rest.get(2..5)?)
            .ok()?
            .parse::<u16>()
            .ok()
    });
    match status {
        Some(200..=399) => Ok(()),
        Some(status) => Err(format!("{address} answers {status} to GET {path}")),
        None => Err(format!("{address} does not answer in HTTP/1.1")),
    }
}

fn or_default(time: Duration, default: Duration) -> Duration {
    if time.is_zero() { default } else { time }
}

const MAX_QUEUED: usize = 16;
const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(5);
const FAILURES: u32 = 3;
const SUCCESSES: u32 = 1;
/// Maximum length of the command output in a message, in bytes.
const MAX_OUTPUT_BYTES: usize = 512;
/// Length of `HTTP/1.1 200`.
const STATUS_BYTES: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_changes_after_enough_consecutive_results() {
        let check = HealthCheck {
            name: "a".into(),
            probe: Probe::Process,
            interval: Duration::ZERO,
            timeout: Duration::ZERO,
            failures: 3,
            successes: 2,
            disabled: false,
        };
        let mut tally = Tally::default();
        let said: String = "+-++-+---+-+-++---"
            .chars()
            .map(|said| match tally.count(&check, said == '+') {
                None => '.',
                Some(VmHealth::Healthy) => 'H',
                Some(_) => 'U',
            })
            .collect();
        assert_eq!(said, "...H....U.....H..U");
    }
}
