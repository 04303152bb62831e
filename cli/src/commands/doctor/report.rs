//! [`Report`]: prints the result of each step as soon as it is known.

use std::fmt::Display;

use blixard_rpc::Status;
use serde_json::json;

use crate::{
    error::{Error, Exit, is_about_ticket},
    output::Output,
    text::without_tickets,
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Report(pub(super) Output);

impl Report {
    pub(super) fn ok(self, step: &str, text: impl Display) {
        self.print("ok", step, &text);
    }

    /// Reports a problem that may leave the target reachable.
    pub(super) fn warn(self, step: &str, text: impl Display) {
        self.print("warning", step, &text);
    }

    /// Reports the step at which calls fail, and returns the error of the command.
    pub(super) fn fail(self, exit: Exit, step: &str, text: impl Display) -> Error {
        self.print("failed", step, &text);
        Error::silent(exit)
    }

    /// Reports that the server refuses this client. `advice` concerns its key or its certificate.
    pub(super) fn refused(self, status: &Status, advice: &str) -> Error {
        let text = if is_about_ticket(status.message()) {
            status.to_string()
        } else {
            format!("{status}; {advice}")
        };
        self.fail(Exit::Failed, "authorization", text)
    }

    fn print(self, result: &str, step: &str, text: &dyn Display) {
        let text = without_tickets(&text.to_string());
        let json = json!({ "result": result, "step": step, "text": text });
        // The exit code is the diagnosis, also if the output is closed.
        let _ = self
            .0
            .result(&json, [format!("{result:<7}  {step:<13}  {text}")]);
    }
}
