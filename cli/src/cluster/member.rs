//! `blixard member`, which is also `blixard node member`.

use blixard_node::command::MemberCommand;
use serde_json::json;

use super::nodes::{ClusterArgs, failure};
use crate::{error::Result, output::Output};

pub(super) async fn run(command: MemberCommand, output: Output) -> Result<()> {
    let cluster = command.folder();
    let folder = ClusterArgs { cluster }.folder()?;
    let is_list = command.is_list();
    let text = command.run(&folder, output.is_json()).await;
    let text = text.map_err(failure)?;
    if is_list {
        return output.raw(text.as_bytes());
    }
    output.result(&json!({ "result": text }), text.lines())
}
