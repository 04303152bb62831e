//! [`TargetUse`]: finds the arguments for a server that a command ignores when it reads files.

use clap::{Arg, ArgGroup, ArgMatches, Args, Command, FromArgMatches, Id};
use serde_json::json;

use crate::{output::Output, session::SessionArgs};

/// The arguments that the user has typed, of those that [`target_or_files`] has selected.
///
/// Parsed values cannot tell, because some arguments have defaults.
#[derive(Debug)]
pub(crate) struct TargetUse {
    typed: Vec<Id>,
    is_json: bool,
}

impl TargetUse {
    /// Names the arguments that have no effect, if there are any.
    pub(crate) fn unused(&self, has_target: bool) -> Option<String> {
        let session = SessionArgs::augment_args(Command::new(GROUP));
        let flags = session
            .get_arguments()
            .filter(|it| self.typed.contains(it.get_id()))
            .filter_map(|it| Some(format!("--{}", it.get_long()?)));
        let target = has_target.then(|| "the target".to_owned());
        let unused: Vec<_> = target.into_iter().chain(flags).collect();
        (!unused.is_empty()).then(|| {
            format!(
                "with --proto or --descriptors, no server is asked; remove {}",
                unused.join(", ")
            )
        })
    }

    pub(super) fn warn(&self, session: &SessionArgs) {
        // A single positional argument can also be the name of a declaration.
        let has_target = self.typed.iter().any(|it| NAMES.contains(&it.as_str()))
            || session.target.resolve().is_ok();
        if let Some(warning) = self.unused(has_target) {
            let line = format!("warning: {warning}");
            Output::new(self.is_json).aside(&json!({ "warning": warning }), [line]);
        }
    }
}

impl Args for TargetUse {
    fn augment_args(command: Command) -> Command {
        command.group(ArgGroup::new(GROUP).multiple(true))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for TargetUse {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            typed: matches
                .get_many(GROUP)
                .unwrap_or_default()
                .cloned()
                .collect(),
            is_json: matches!(matches.try_get_one("json"), Ok(Some(true))),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|it| *self = it)
    }
}

/// Makes the target of a command optional if files contain the schema.
pub(crate) fn target_or_files(arg: Arg) -> Arg {
    if arg.get_id() == "target" {
        arg.required(false)
            .required_unless_present_any(["proto", "descriptors"])
    } else if arg.is_required_set() {
        arg
    } else {
        arg.group(GROUP)
    }
}

/// The group in which clap records the typed arguments.
const GROUP: &str = "typed";

/// The positional arguments that follow the target.
const NAMES: [&str; 2] = ["service", "name"];
