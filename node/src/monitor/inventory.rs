//! The machines and images of a node, and the names of their states in metrics, events and the status page.

use blixard_services::{
    auth::redacted,
    image::{Image, ImageState, Images},
    vm::{Cause, Vm, VmState, Vms},
};

/// Returns all machines as a viewer sees them, for metrics and the status page.
/// The list is incomplete if the node does not answer.
pub(crate) async fn machines(host: &impl Vms) -> Vec<Vm> {
    let all = pages(|page| async { host.list(page).await.ok().map(|it| (it.vms, it.next_page)) });
    all.await.into_iter().map(redacted).collect()
}

pub(crate) async fn images(host: &impl Images) -> Vec<Image> {
    pages(|page| async {
        host.list(page)
            .await
            .ok()
            .map(|it| (it.images, it.next_page))
    })
    .await
}

/// Returns whether a machine has failed, does not answer, or was paused without a request.
pub(crate) fn has_problem(vm: &Vm) -> bool {
    let by_hypervisor = vm
        .reason
        .as_ref()
        .is_some_and(|it| it.cause == Cause::Hypervisor);
    matches!(vm.state, VmState::Failed | VmState::Unspecified)
        || vm.state == VmState::Paused && by_hypervisor
}

pub(crate) fn state_name(state: VmState) -> &'static str {
    STATES
        .iter()
        .find(|it| it.0 == state)
        .map_or("unknown", |it| it.1)
}

pub(crate) const fn image_state_name(state: ImageState) -> &'static str {
    match state {
        ImageState::Ready => "ready",
        ImageState::Partial => "partial",
        ImageState::Evicted => "evicted",
        ImageState::Changed => "changed",
        _ => "unknown",
    }
}

async fn pages<T, F: Future<Output = Option<(Vec<T>, String)>>>(
    list: impl Fn(String) -> F,
) -> Vec<T> {
    let (mut all, mut page) = (Vec::new(), String::new());
    while let Some((items, next)) = list(page).await {
        all.extend(items);
        page = next;
        if page.is_empty() {
            break;
        }
    }
    all
}

pub(crate) const STATES: [(VmState, &str); 10] = [
    (VmState::Unspecified, "unknown"),
    (VmState::Created, "created"),
    (VmState::Starting, "starting"),
    (VmState::Running, "running"),
    (VmState::Stopping, "stopping"),
    (VmState::Stopped, "stopped"),
    (VmState::Failed, "failed"),
    (VmState::Paused, "paused"),
    (VmState::Migrating, "migrating"),
    (VmState::Deleting, "deleting"),
];

/// Returns all machines of a node as the caller sees them, and the version of the first page.
pub(crate) async fn all_machines(host: &impl Vms) -> blixard_rpc::Result<(Vec<Vm>, u64)> {
    let mut list = host.list(String::new()).await?;
    while !list.next_page.is_empty() {
        let next = host.list(list.next_page).await?;
        list.vms.extend(next.vms);
        list.next_page = next.next_page;
    }
    Ok((list.vms, list.version))
}
