//! `blixard member`.

use blixard_node::command::MemberCommand;
use serde_json::json;

use super::nodes::{ClusterArgs, failure};
use crate::{error::Result, output::Output};

pub(super) async fn run(command: MemberCommand, output: Output) -> Result<()> {
    let cluster = command.folder();
    let folder = ClusterArgs { cluster }.folder()?;
    let is_list = command.is_list();
    let text = command.run(&folder, output.is_json()).await;
    let (text, partial) = text.map_err(failure)?;
    if is_list {
        output.raw(text.as_bytes())?;
        return partial.map_or(Ok(()), |it| Err(failure(it)));
    }
    output.result(&json!({ "result": text }), text.lines())
}
