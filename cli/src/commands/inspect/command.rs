//! Fetches the sections of `blixard inspect`, once or repeatedly.

use std::{pin::pin, time::Duration};

use blixard_rpc::{
    Channel, Code,
    inspect::{Inspect as _, InspectClient, Query},
};
use clap::{Args, ValueEnum};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::rows::{self, Report};
use crate::{
    duration,
    error::{Error, Result},
    output::Output,
    session::SessionArgs,
    text::pasted,
};

/// Show the connections, calls in flight, refusals and limits of a server
///
/// The server must enable this with `serve(..).inspect(rule)`. For nodes, see also `blixard node inspect`.
///
/// ID is the number of a connection; this command has one too. LISTED tells whether the server's list of
/// peers has it, and OFFER whether the server can call it. IN and OUT count its calls. Subscriptions are calls
/// that last. For a limit on each peer or connection, USED is the highest use.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard inspect \"$TICKET\" --key-file operator.key
  blixard inspect \"$TICKET\" --show calls --older-than 10s --watch
  blixard inspect \"$TICKET\" --show connections --json")]
pub(crate) struct Inspect {
    #[command(flatten)]
    session: SessionArgs,
    #[command(flatten)]
    view: View,
}

#[derive(Args, Debug)]
pub(crate) struct View {
    /// Show only these sections, separated by commas
    #[arg(long, value_name = "SECTION", value_delimiter = ',')]
    show: Vec<Section>,
    /// Only peers whose key, certificate or address contains this text
    #[arg(long, value_name = "TEXT")]
    peer: Option<String>,
    /// Only peers on this transport
    #[arg(long, value_name = "NAME", value_parser = ["iroh", "grpc", "memory"])]
    transport: Option<String>,
    /// Only calls whose path contains this text, and their connections
    #[arg(long, value_name = "TEXT")]
    method: Option<String>,
    /// Only calls of at least this age, and their connections
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    older_than: Option<Duration>,
    /// Maximum number of rows in a section [default: 20; all with --json]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Show all rows, and whole keys
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Repeat until Ctrl-C, also while the server is away
    #[arg(long)]
    watch: bool,
    /// Time between the reports of --watch
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration::parse, requires = "watch")]
    interval: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    Connections,
    Calls,
    Disconnects,
    Refusals,
    Limits,
}

impl Inspect {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        self.session
            .run(async |session| {
                self.view
                    .show(async || session.connect().await, output)
                    .await
            })
            .await
    }
}

impl View {
    pub(crate) async fn show(
        &self,
        connect: impl AsyncFn() -> Result<Channel>,
        output: Output,
    ) -> Result<()> {
        loop {
            let mut report = pin!(async { self.report(connect().await?, output).await });
            let report = loop {
                match timeout(PATIENCE, &mut report).await {
                    Ok(report) => break report,
                    Err(_) => output.aside(
                        &json!({ "warning": WAITING }),
                        [format!("warning: {WAITING}")],
                    ),
                }
            };
            match report {
                Ok(report) => {
                    if self.watch && output.is_pretty() {
                        output.raw(CLEAR_SCREEN)?;
                    }
                    output.result(&report.json, report.lines)?;
                }
                Err(error)
                    if self.watch
                        && matches!(
                            error.code,
                            Some(Code::Unavailable | Code::DeadlineExceeded)
                        ) =>
                {
                    output.error(&error)
                }
                Err(error) if error.code == Some(Code::Unimplemented) => {
                    return Err(Error {
                        message: NOT_ENABLED.to_owned(),
                        ..error
                    });
                }
                Err(error) => return Err(error),
            }
            if !self.watch {
                return Ok(());
            }
            sleep(self.interval).await;
        }
    }

    async fn report(&self, channel: Channel, output: Output) -> Result<Report> {
        let client = InspectClient::new(channel);
        let shows = |section| self.show.is_empty() || self.show.contains(&section);
        let is_complete = self.all || output.is_json();
        let limit = self
            .limit
            .unwrap_or(if is_complete { MAX_ROWS } else { 20 });
        let text = |it: &Option<String>| pasted(it.as_deref().unwrap_or_default()).to_owned();
        let mut query = Query::default();
        (query.peer, query.transport, query.method) =
            (text(&self.peer), text(&self.transport), text(&self.method));
        (query.min_age, query.page_size) = (self.older_than.unwrap_or_default(), limit);
        let mut report = Report::new(self.all);
        if shows(Section::Connections) {
            let page = async |query| {
                client
                    .connections(query)
                    .await
                    .map(|it| (it.connections, it.total, it.next))
            };
            report.add("connections", pages(&query, page).await?, rows::connection);
        }
        if shows(Section::Calls) {
            let page = async |query| {
                client
                    .calls(query)
                    .await
                    .map(|it| (it.calls, it.total, it.next))
            };
            report.add("calls", pages(&query, page).await?, rows::call);
        }
        let overview = client.overview(query).await?;
        if shows(Section::Disconnects) {
            report.add(
                "disconnects",
                first(overview.disconnects, limit),
                rows::incident,
            );
        }
        if shows(Section::Refusals) {
            report.add("refusals", first(overview.refusals, limit), rows::incident);
        }
        if shows(Section::Limits) {
            report.add("limits", first(overview.limits, MAX_ROWS), rows::limit);
        }
        Ok(report)
    }
}

/// Reads pages until they have `query.page_size` rows. Returns these, and the number of all matches.
async fn pages<T>(
    query: &Query,
    page: impl AsyncFn(Query) -> blixard_rpc::Result<(Vec<T>, u64, String)>,
) -> Result<(Vec<T>, u64)> {
    let (mut query, mut all) = (query.clone(), Vec::new());
    loop {
        let (rows, total, next) = page(query.clone()).await?;
        let is_last = next.is_empty() || rows.is_empty();
        all.extend(rows);
        if is_last || all.len() >= query.page_size as usize {
            // Rows come and go between the pages.
            let (all, count) = first(all, query.page_size);
            return Ok((all, if is_last { count } else { total }));
        }
        query.after = next;
    }
}

fn first<T>(mut all: Vec<T>, limit: u32) -> (Vec<T>, u64) {
    let total = all.len() as u64;
    all.truncate(limit as usize);
    (all, total)
}

/// Number of rows of --all. A higher --limit raises it.
const MAX_ROWS: u32 = 1_000_000;

const PATIENCE: Duration = Duration::from_secs(5);
const WAITING: &str = "still waiting for the server";

const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[2J";

const NOT_ENABLED: &str =
    "the server has not enabled inspection; add `.inspect(Allow::peers([key]))` to its `serve(..)`";
