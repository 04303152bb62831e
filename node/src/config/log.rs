//! The log of the process, on standard error.

use std::{
    io::{IsTerminal as _, stderr},
    path::Path,
    sync::OnceLock,
};

use serde::Deserialize;
use tracing_subscriber::{
    EnvFilter, Layer as _, Registry, fmt, layer::SubscriberExt as _, reload,
    util::SubscriberInitExt as _,
};

use super::file::ConfigFile;

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts the log with the settings in the configuration file of a node. Without a file, only warnings and errors are logged.
///
/// # Panics
///
/// Panics if the process already has a subscriber of `tracing`.
pub fn start(file: Option<&Path>) {
    // The node reports mistakes in the file when it starts.
    let settings = file.map(|file| {
        ConfigFile::read(file)
            .map(|it| LogSettings::of(&it))
            .unwrap_or_default()
    });
    let (filter, handle) =
        reload::Layer::new(settings.map_or_else(|| default_filter("warn"), LogSettings::filter));
    let lines = fmt::layer().with_writer(stderr).log_internal_errors(false);
    let lines = match settings.unwrap_or_default().format {
        Format::Text => lines.with_ansi(stderr().is_terminal()).boxed(),
        Format::Json => lines
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .boxed(),
    };
    Registry::default().with(filter).with(lines).init();
    let _ = FILTER.set(handle);
}

/// Applies the level in a valid file. Has no effect if the program has a subscriber of its own.
pub(crate) fn reload(file: &ConfigFile) {
    if let Some(filter) = FILTER.get() {
        let _ = filter.reload(LogSettings::of(file).filter());
    }
}

/// The section `log`.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct LogSettings {
    level: Option<Level>,
    format: Format,
}

impl LogSettings {
    fn of(file: &ConfigFile) -> Self {
        #[derive(Deserialize)]
        struct File {
            log: LogSettings,
        }
        file.parse::<File>().map(|it| it.log).unwrap_or_default()
    }

    fn filter(self) -> EnvFilter {
        match self.level {
            None => default_filter("info"),
            Some(Level::Error) => EnvFilter::new("error,openraft=off"),
            Some(level) => own_filter(&format!("{level:?}")),
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    #[default]
    Text,
    Json,
}

fn default_filter(level: &str) -> EnvFilter {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| own_filter(level));
    // iroh logs the password of a proxy there.
    let secret = "iroh_relay::client::tls=off".parse();
    filter.add_directive(secret.expect("the directive is valid"))
}

fn own_filter(level: &str) -> EnvFilter {
    // openraft logs an error for each message to an unreachable member. The node logs this state once, and also the error that stops the engine.
    EnvFilter::new(format!("warn,openraft=off,blixard={level}"))
}
