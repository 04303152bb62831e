//! [`Holdings`]: the machines, images and trash of this node, as a whole.

use blixard_rpc::{Result, Status};
use blixard_services::{
    image::ImageHost,
    loss::{Action, Asset, losses},
    trash::{ItemKind, Trash, TrashItem},
    vm::{Qemu, VmHost},
};
use tokio::task::spawn_blocking;

#[derive(Clone, Debug)]
pub(crate) struct Holdings {
    pub(crate) machines: Option<VmHost<Qemu>>,
    pub(crate) images: Option<ImageHost>,
    pub(crate) trash: Trash,
    /// Whether the node runs without its machines, because their records are damaged.
    pub(crate) lacks_machines: bool,
    /// The same for its images.
    pub(crate) lacks_images: bool,
}

impl Holdings {
    /// Describes everything that an action on this node would lose.
    pub(crate) async fn losses(&self, action: &Action) -> Vec<String> {
        losses(action, self.assets(action).await)
    }

    async fn assets(&self, action: &Action) -> Result<Vec<Asset>> {
        if self.lacks_machines && !matches!(action, Action::RemoveImage(_))
            || self.lacks_images && *action == Action::Leave
        {
            return Err(Status::data_loss(
                "a file of the node is damaged: see `blixard node status`",
            ));
        }
        let mut assets = self.in_trash(Trash::assets).await?;
        if let Some(machines) = &self.machines {
            assets.extend(machines.assets(action).await?);
        }
        if let Some(images) = &self.images {
            assets.extend(images.assets(action).await);
        }
        Ok(assets)
    }

    pub(super) async fn list(&self) -> Result<Vec<TrashItem>> {
        self.in_trash(Trash::list).await
    }

    pub(super) async fn purge(&self, id: String) -> Result<()> {
        self.in_trash(move |it| it.purge(&id)).await
    }

    /// Returns an item from the trash, and returns its name.
    pub(super) async fn bring_back(&self, id: String, name: Option<String>) -> Result<String> {
        let item = self
            .list()
            .await?
            .into_iter()
            .find(|it| it.id == id)
            .unwrap_or_default();
        match (item.kind, &self.machines, &self.images) {
            (ItemKind::Machine, Some(machines), _) => {
                Ok(machines.bring_back(&id, name).await?.name)
            }
            (ItemKind::Image, _, Some(images)) => images.bring_back(&id, name).await,
            (ItemKind::Machine | ItemKind::Image, ..) => Err(Status::failed_precondition(
                "this node runs without the service for such an item: see `blixard node status`",
            )),
            _ if name.is_some() && !item.id.is_empty() => Err(Status::invalid_argument(
                "a file returns to its path: leave out the new name",
            )),
            _ => self
                .in_trash(move |it| it.bring_back_file(&id))
                .await
                .map(|()| item.name),
        }
    }

    async fn in_trash<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Trash) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let trash = self.trash.clone();
        spawn_blocking(move || work(&trash))
            .await
            .map_err(|error| Status::internal(error.to_string()))?
    }
}
