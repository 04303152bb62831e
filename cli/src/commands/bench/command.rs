//! The arguments and the progress bar.

use std::{sync::Arc, time::Duration};

use blixard_rpc::transcode::Caller;
use clap::{Args, value_parser};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, timeout},
};

use super::load::Load;
use crate::{
    duration,
    error::{Error, Exit, Result},
    input::Input,
    output::Output,
    schema::{Schema, SchemaArgs, method_name},
    session::{Session, SessionArgs, interrupt},
};

/// Put load on a method, and report its latencies and errors
///
/// With --rate, the latency of a call includes the time for which it had to wait for a free caller. The exit code is 1 if a call has failed.
#[derive(Args, Debug)]
#[command(
    mut_arg("max_time", |arg| arg.help("Deadline of each call").default_value("20s")),
    after_help = r#"Examples:
  blixard bench "$TICKET" Greeter/Greet -d '{"name": "Ada"}' --concurrency 64 --total 100000
  blixard bench http://localhost:50051 Greeter/Greet -d @requests.json --rate 500 --duration 1m"#
)]
pub(crate) struct Bench {
    #[command(flatten)]
    session: SessionArgs,
    /// Service/Method; the package may be left out
    method: String,
    /// Requests as JSON, @FILE, or - for standard input. Calls use them in turn; a stream of requests contains all of them
    #[arg(short, long, value_name = "JSON", default_value = "{}")]
    data: String,
    /// Maximum number of calls in flight
    #[arg(short, long, value_name = "CALLS", default_value_t = 50, value_parser = value_parser!(u32).range(1..=100_000))]
    concurrency: u32,
    /// Number of connections, which the calls use in turn
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = value_parser!(u16).range(1..=1000))]
    connections: u16,
    /// Start this many calls per second [default: as many as possible]
    #[arg(short, long, visible_alias = "rps", value_name = "CALLS", value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Stop after this many calls
    #[arg(short = 'n', long, value_name = "CALLS", value_parser = value_parser!(u64).range(1..))]
    total: Option<u64>,
    /// Start no calls after this time [default without --total: 10s]
    #[arg(short = 'z', long, value_name = "TIME", value_parser = duration::parse)]
    duration: Option<Duration>,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl Bench {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let mut sessions = Vec::new();
        for _ in 0..self.connections {
            sessions.push(self.session.open(None).await?);
        }
        let mut result = self.measure(&sessions, output).await;
        for session in &sessions {
            result = result.and(session.remote.close().await);
        }
        result.map_err(|error| sessions[0].remote.advise(error))
    }

    async fn measure(&self, sessions: &[Session], output: Output) -> Result<()> {
        let load = Arc::new(self.prepare(sessions).await?);
        let callers: JoinSet<_> = (0..self.concurrency)
            .map(|_| Arc::clone(&load).run())
            .collect();
        // indicatif draws only on a terminal.
        let bar = if output.is_json() {
            ProgressBar::hidden()
        } else {
            ProgressBar::new(1000)
        };
        bar.set_style(
            ProgressStyle::with_template("{wide_bar} {percent:>3} %  {msg}")
                .expect("the template is valid"),
        );
        let draw = async {
            let mut ticks = interval(Duration::from_millis(100));
            loop {
                ticks.tick().await;
                let (calls, failed) = load.results().counts();
                bar.set_position((1000.0 * load.progress(calls)) as u64);
                bar.set_message(format!("{calls} calls, {failed} failed"));
            }
        };
        let is_complete = tokio::select! {
            _ = callers.join_all() => true,
            () = interrupt()? => false,
            () = draw => false,
        };
        let time = load.start.elapsed();
        bar.finish_and_clear();
        let results = load.results().clone();
        let printed = output.result(&results.json(time), results.lines(time));
        match (is_complete, results.counts()) {
            (false, _) => Err(Error::silent(Exit::Interrupted)),
            (true, (_, 0)) => printed,
            (true, _) => Err(Error::silent(Exit::Failed)),
        }
    }

    async fn prepare(&self, sessions: &[Session]) -> Result<Load> {
        let find = async {
            let mut schema = Schema::open(&self.schema, sessions[0].connect()).await?;
            schema
                .method(&self.method)
                .await
                .map(|method| (schema, method))
        };
        let limit = self.session.target.step_timeout() + self.session.max_time.unwrap_or_default();
        let late = |_| {
            Error::failed(
                "the server has not sent its schema in time; run `blixard doctor` with this target",
            )
        };
        let (mut schema, method) = timeout(limit, find).await.map_err(late)??;
        schema.sizes = self.session.target.sizes.of_client();
        let (mut values, mut requests) = (Input::of(&self.data).values(schema.sizes), Vec::new());
        while let Some(request) = schema.next_request(&method, &mut values).await? {
            requests.push(request);
        }
        if requests.is_empty() {
            return Err(Error::usage(
                "the input is empty; write {} for an empty request",
            ));
        }
        let mut channels = Vec::new();
        for session in sessions {
            channels.push(session.connect().await?);
        }
        Ok(Load {
            channels,
            caller: Caller::new(&method),
            path: format!("/{}", method_name(&method)).into(),
            requests: requests.into(),
            is_stream: method.is_client_streaming(),
            timeout: self.session.max_time,
            rate: self.rate,
            total: self.total.unwrap_or(u64::MAX),
            duration: self.duration.unwrap_or_else(|| {
                if self.total.is_some() {
                    Duration::MAX
                } else {
                    DURATION
                }
            }),
            start: Instant::now(),
            started: 0.into(),
            results: Default::default(),
        })
    }
}

const DURATION: Duration = Duration::from_secs(10);
