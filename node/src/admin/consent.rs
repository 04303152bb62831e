//! Asks a node what a command would lose, and the user whether to accept that.

use std::io::{self, IsTerminal as _};

use blixard_rpc::status::OneLine;
use blixard_services::loss::{Action, losses};

use super::status::Admin;
use crate::Failure;

impl Admin {
    /// Describes everything that an action on a node would lose. Data of a node that does not answer is unknown, and counts.
    pub async fn losses(&self, id: u64, action: Action) -> Vec<String> {
        let lost = match self.control(id) {
            Ok(node) => node.all_losses(action, self.time_to_answer().await).await,
            Err(status) => losses(&action, Err(status)),
        };
        lost.iter().map(|it| OneLine(it).to_string()).collect()
    }
}

/// Continues if nothing is lost, if the user has passed the option `flag`, or if the person at the
/// terminal agrees.
///
/// # Errors
///
/// Names the losses otherwise.
pub fn confirm(lost: &[String], is_given: bool, flag: &str) -> Result<(), Failure> {
    if lost.is_empty() || is_given {
        return Ok(());
    }
    let lost = OneLine(lost.join(", and "));
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(format!(
            "this gives up {lost}: add {flag} to accept that; nothing was changed"
        )
        .into());
    }
    eprint!("This gives up {lost}. Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed".into()),
    }
}
