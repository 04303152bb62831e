//! Makes a node that has joined with a token a member, when it starts for the first time.

use std::{fs, io, path::Path, time::Duration};

use blixard_rpc::{Context, status::OneLine};
use blixard_services::cluster::{ClusterAdmin as _, ClusterAdminClient, Operation};
use tokio::time::sleep;

use super::directory::Directory;
use crate::durable::{create_folder, write_private};

/// Marks a new data folder, so that the node becomes a member when it starts.
///
/// A node without the mark never adds itself. If a member has lost its data folder, the mark is lost as well, and an operator has to
/// decide.
///
/// # Errors
///
/// Returns an error if the folder cannot be written.
pub(crate) fn prepare(data: &Path) -> io::Result<()> {
    create_folder(data)?;
    write_private(
        &data.join(MARK),
        "This node becomes a member of its cluster when it starts. The file is deleted then.\n",
    )
}

/// Returns whether the node has joined, and is no member yet.
pub(crate) fn is_pending(data: &Path) -> bool {
    data.join(MARK).exists()
}

/// Asks the other members to add this node, until it votes. Does nothing without the mark.
pub(crate) async fn enter(data: &Path, id: u64, directory: Directory) {
    let mark = data.join(MARK);
    if !mark.exists() {
        return;
    }
    let mut reported = String::new();
    loop {
        for member in directory.members().into_iter().filter(|it| it.id != id) {
            let Ok(channel) = directory.channel(member.id) else {
                continue;
            };
            let leader = ClusterAdminClient::new(channel);
            let cx = Context::with_deadline(DEADLINE);
            match leader.forward(&cx, Operation::Enter(id)).await {
                Ok(_) => {
                    if let Err(error) = fs::remove_file(&mark) {
                        tracing::warn!(error = %OneLine(&error), file = ?mark, "a file cannot be deleted");
                    }
                    tracing::warn!(id, "this node is a member of the cluster now");
                    return;
                }
                // All members but the leader refuse, so only new reasons are logged.
                Err(error) if reported != error.message() => {
                    error.message().clone_into(&mut reported);
                    tracing::info!(member = member.id, error = %OneLine(&error), "this node is not a member yet");
                }
                Err(_) => {}
            }
        }
        sleep(PAUSE).await;
    }
}

const MARK: &str = "joining";
/// A new member receives all data of the cluster in this time, or continues in a further call.
const DEADLINE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);
