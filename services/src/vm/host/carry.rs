//! Answers `Carry` calls: connects the hypervisor of the sending node to the hypervisor of this node.

use blixard_rpc::{Result, Status, Streaming};

use crate::vm::{
    api::{CarryRequest, CarryResponse, Migration, MigrationPhase},
    backend::Hypervisor,
    keeper::HostState,
    migration::{QUEUED, forward},
};

/// Connects the caller to the machine that it sends to this node.
pub(crate) async fn from<H: Hypervisor>(
    shared: &HostState<H>,
    sender: String,
    mut said: Streaming<CarryRequest>,
) -> Result<Streaming<CarryResponse>> {
    let first = said.next().await.transpose()?;
    let first =
        first.ok_or_else(|| Status::invalid_argument("the first message must name the machine"))?;
    let comes = |it: &&Migration| {
        it.phase == MigrationPhase::Receiving && it.id == first.migration && it.node == sender
    };
    let record = shared.records.get(&first.name)?;
    if record.life.migration.as_ref().filter(comes).is_none() {
        return Err(Status::failed_precondition(format!(
            "{} is not being received from the calling node",
            first.name
        )));
    }
    let wire = shared.hypervisor.disk_wire(&record.id()?).await?;
    let (say, answers) = Streaming::strict_channel(QUEUED);
    tokio::spawn(forward(
        wire,
        say,
        |data| CarryResponse { data },
        said,
        |it| it.data,
    ));
    Ok(answers)
}
