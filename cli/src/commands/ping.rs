//! `blixard ping`.

use std::time::Duration;

use blixard_rpc::{
    Code, Dispatch as _, Status,
    call::{Body, Request},
    transport::iroh::IrohConnection,
};
use bytes::Bytes;
use clap::{Args, value_parser};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::health::CHECK;
use crate::{
    duration::{self, millis},
    error::{Error, Exit, Result},
    output::Output,
    session::interrupt,
    target::{Remote, TargetArgs, Transport, path_of},
};

/// Measure round trips to a target, and show whether the path is direct or relayed
///
/// Over gRPC, a round trip is a health check. Any answer of the server counts. An answer does not show that calls are permitted:
/// `blixard doctor` checks that.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard ping \"$TICKET\"
  blixard ping http://localhost:50051 --count 100 --interval 10ms")]
pub(crate) struct Ping {
    #[command(flatten)]
    target: TargetArgs,
    /// Number of round trips
    #[arg(short, long, default_value_t = 4, value_parser = value_parser!(u32).range(1..))]
    count: u32,
    /// Pause between round trips
    #[arg(short, long, value_name = "TIME", default_value = "1s", value_parser = duration::parse)]
    interval: Duration,
}

impl Ping {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let remote = self.target.open().await?;
        let result = self.report(&remote, output).await;
        let closed = remote.close().await;
        result.and(closed)
    }

    async fn report(&self, remote: &Remote, output: Output) -> Result<()> {
        let mut results = Vec::new();
        let result = tokio::select! {
            result = self.repeat(remote, &mut results, output) => result,
            () = interrupt()? => Err(Error::silent(Exit::Interrupted)),
        };
        let mut times: Vec<f64> = results.iter().flatten().copied().collect();
        times.sort_by(f64::total_cmp);
        let (Some(min), Some(max)) = (times.first(), times.last()) else {
            return result;
        };
        let (sent, answered, median) = (
            results.len(),
            times.len(),
            times[times.len() / 2].midpoint(times[(times.len() - 1) / 2]),
        );
        output.result(
            &json!({ "sent": sent, "answered": answered, "min_ms": min, "median_ms": median, "max_ms": max }),
            [format!("{answered} of {sent} answered; min {min:.2} ms, median {median:.2} ms, max {max:.2} ms")],
        )?;
        if answered < sent {
            Err(Error::silent(Exit::Failed))
        } else {
            result
        }
    }

    async fn repeat(
        &self,
        remote: &Remote,
        results: &mut Vec<Option<f64>>,
        output: Output,
    ) -> Result<()> {
        let mut connection = None;
        for number in 1..=self.count {
            if number > 1 {
                sleep(self.interval).await;
            }
            match self.once(remote, &mut connection).await {
                Ok((time, (path, address))) => {
                    let ms = millis(time);
                    results.push(Some(ms));
                    let json =
                        json!({ "number": number, "ms": ms, "path": path, "address": address });
                    output.result(
                        &json,
                        [format!("{number:>3}  {ms:>8.2} ms  {path}  {address}")],
                    )?;
                }
                Err(error) if number == 1 => return Err(error.not_connected()),
                Err(Error { message, .. }) => {
                    results.push(None);
                    output.result(
                        &json!({ "number": number, "error": message }),
                        [format!("{number:>3}  {message}")],
                    )?;
                }
            }
        }
        Ok(())
    }

    async fn once(
        &self,
        remote: &Remote,
        kept: &mut Option<IrohConnection>,
    ) -> Result<(Duration, (&'static str, String))> {
        match &remote.0 {
            Transport::Iroh {
                channel, connector, ..
            } => {
                // The connection itself would wait for the end of an outage.
                let ping = async |connection: &IrohConnection| {
                    let limit = self.target.step_timeout();
                    let silent = |_| Status::unavailable(format!("no answer within {limit:?}"));
                    timeout(limit, connection.ping()).await.map_err(silent)?
                };
                // Servers close the connections of unknown keys after a short time. That is not a lost round trip.
                if let Some(open) = kept.take() {
                    match ping(&open).await {
                        Ok(time) => return Ok((time, path_of(kept.insert(open)))),
                        Err(status) if open.close_status().is_none() => return Err(status.into()),
                        Err(_) => {}
                    }
                }
                let connection = connector.dial(channel.peer().clone()).await?;
                connection.hello().await?;
                Ok((ping(&connection).await?, path_of(kept.insert(connection))))
            }
            Transport::Grpc(channel) => {
                remote.ready().await?;
                let (mut request, sent) = (
                    Request::by_path(CHECK, Body::one(Bytes::new())),
                    Instant::now(),
                );
                request.deadline = Some(sent + self.target.step_timeout());
                match remote.channel().dispatch(request).await {
                    Err(status)
                        if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) =>
                    {
                        Err(status.into())
                    }
                    _ => Ok((sent.elapsed(), ("direct", channel.peer().to_string()))),
                }
            }
        }
    }
}
