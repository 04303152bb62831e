//! Calls of h2load, a stock HTTP/2 client.
//!
//! h2load ignores `grpc-status`. A failed call has no message, so the received bytes must be
//! exactly those of all responses. A gRPC client checks status and content during each run.

use std::{
    env, fs,
    process::{self, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use prost::Message as _;
use tokio::{process::Command, time::sleep};

use super::{Payload, Stack};
use crate::{
    Outcome,
    driver::{Clock, Sample, Turn, usage},
    messages::{
        data,
        machine::{START, THEIRS, pb},
    },
};

pub(super) async fn prepare<S: Stack>(
    stack: S,
    payload: Payload,
    connections: usize,
    callers: usize,
) -> Outcome<Turn> {
    let load = Arc::new(Load {
        client: Arc::new(stack.connect().await?),
        stack,
        payload,
        connections,
        callers,
        rate: AtomicUsize::new(FIRST_RATE),
    });
    Ok(Box::new(move |time| Box::pin(Arc::clone(&load).run(time))))
}

struct Load<S: Stack> {
    stack: S,
    client: Arc<S::Client>,
    payload: Payload,
    connections: usize,
    callers: usize,
    /// Calls per second of the last run. A run with a duration would leave calls unanswered.
    rate: AtomicUsize,
}

impl<S: Stack> Load<S> {
    async fn run(self: Arc<Self>, time: Duration) -> Outcome<Sample> {
        let (path, request, response_bytes) = match self.payload {
            Payload::Serde | Payload::Inline | Payload::Compute(_) => {
                return Err("h2load does not call this method".into());
            }
            Payload::Nested => (
                START,
                THEIRS.request.encode_to_vec(),
                THEIRS.response.encoded_len(),
            ),
            Payload::Bytes(bytes) => {
                let echo = pb::Payload {
                    data: data::payload(bytes),
                };
                (
                    "/bench.v1.Bench/Echo",
                    echo.encode_to_vec(),
                    echo.encoded_len(),
                )
            }
        };
        let prefix = &(request.len() as u64).to_be_bytes()[3..];
        let file = env::current_exe()?.with_extension(format!("{}.body", process::id()));
        fs::write(&file, [prefix, &request].concat())?;
        let calls = (self.rate.load(Relaxed) as f64 * time.as_secs_f64()) as usize;
        let calls = calls.max(self.connections * self.callers);

        // The server is the only child so far. It may have a thread for each connection, which ends with the turn.
        let server = *usage::children().first().ok_or("the server has ended")?;
        let cpu = || usage::process_time(server);
        let (clock, cpu_before) = (Clock::start(), cpu()?);
        let output = Command::new("h2load")
            .args(["-Hcontent-type: application/grpc", "-Hte: trailers", "-d"])
            .arg(&file)
            .args(
                [
                    ("-n", calls),
                    ("-c", self.connections),
                    ("-m", self.callers),
                ]
                .map(|(flag, it)| format!("{flag}{it}")),
            )
            .arg(self.stack.address()?.trim_end_matches('/').to_owned() + path)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let checked = async {
            sleep(time / 8).await;
            self.payload.call(self.client.clone()).await
        };
        let (output, checked) = tokio::join!(output, checked);
        let sample = Sample {
            cpu_s: (cpu()? - cpu_before).as_secs_f64(),
            // h2load would count as a disturbance.
            others: None,
            ..clock.stop(calls as f64)
        };
        fs::remove_file(file)?;
        checked?;
        let output = output.map_err(|error| format!("cannot start h2load: {error}"))?;
        let said = String::from_utf8([output.stdout, output.stderr].concat())?;
        let bytes = calls * (prefix.len() + response_bytes);
        if !said.contains(&format!(" {calls} succeeded"))
            || !said.contains(&format!("({bytes}) data"))
        {
            return Err(format!("expected {calls} responses with {bytes} bytes:\n{said}").into());
        }
        self.rate.store(sample.rate() as usize, Relaxed);
        Ok(sample)
    }
}

const FIRST_RATE: usize = 10_000;
