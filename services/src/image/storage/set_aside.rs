//! Moves images to the trash, and brings them back.

use blixard_rpc::{Result, Status};

use super::{
    records::{Blob, Name},
    store::{ImageStore, blocking},
};
use crate::{
    database,
    image::validate::{Word, hex},
    trash::{CONTENT, ItemKind, Label, Stored},
};

impl ImageStore {
    /// Keeps the content of an image whose last name is about to be removed.
    pub(crate) async fn set_aside(&self, name: &str, record: &Name) -> Result<()> {
        let hash = record.hash();
        match self.is_ready(hash).await? {
            true => {
                self.keep(hash, label_of(name, record, "it was removed")?)
                    .await
            }
            false => self.keep_damaged(hash).await,
        }
    }

    /// Keeps a damaged copy that is about to be replaced, because it may be the best one that exists.
    pub(crate) async fn keep_damaged(&self, hash: Word) -> Result<()> {
        let path = self
            .0
            .config
            .images
            .join(format!("damaged-{:.12}", hex(&hash)));
        let label = Label::of_file(
            &path,
            format!("it is a damaged copy of the image {}", hex(&hash)),
        );
        self.keep(
            hash,
            Label {
                is_given_up: true,
                ..label
            },
        )
        .await
    }

    async fn keep(&self, hash: Word, label: Label) -> Result<()> {
        let is_owned = self
            .0
            .records
            .known()
            .blobs
            .get(&hash)
            .is_some_and(Blob::is_owned);
        let (trash, file) = (self.0.config.trash.clone(), self.data_path(&hash));
        blocking(move || match is_owned && file.try_exists()? {
            true => trash.keep_file(&file, label),
            false => Ok(()),
        })
        .await?
    }

    /// Returns the image in an item under this name.
    pub(crate) async fn bring_back(&self, item: Stored, name: String) -> Result<()> {
        let (record, trash) = (name_in(&item)?, self.0.config.trash.clone());
        self.0
            .records
            .known()
            .check_name(&name, &record.hash(), record.format)?;
        let held = self
            .take_in(record.hash(), item.folder.join(CONTENT), |_| {})
            .await?;
        self.name(&held, name, record).await?;
        blocking(move || trash.discard(&item)).await?
    }

    /// Returns a content from the trash, if it is there.
    pub(super) async fn revive(&self, hash: Word) -> Result<()> {
        let (trash, file) = (self.0.config.trash.clone(), self.data_path(&hash));
        let found = blocking(move || {
            let items = trash.items()?;
            if let Some(deleted) = items
                .iter()
                .find(|it| it.label.origin() == Some(&file) && !file.exists())
            {
                return trash.bring_back_file(&deleted.id()).map(|()| None);
            }
            Ok(items
                .into_iter()
                .find(|it| name_in(it).is_ok_and(|it| it.hash() == hash)))
        });
        let Some(item) = found.await?? else {
            return Ok(());
        };
        let is_taken = self
            .0
            .records
            .known()
            .names
            .get(&item.label.name)
            .is_some_and(|it| it.hash() != hash);
        let name = match is_taken {
            true => format!("base-{:.32}", hex(&hash)),
            false => item.label.name.clone(),
        };
        self.bring_back(item, name).await
    }
}

pub(crate) fn label_of(name: &str, record: &Name, reason: &str) -> Result<Label> {
    Ok(Label {
        kind: ItemKind::Image,
        name: name.to_owned(),
        reason: reason.to_owned(),
        is_given_up: true,
        details: database::encode(record)?.freeze(),
    })
}

/// Returns the record of the image in an item.
pub(crate) fn name_in(item: &Stored) -> Result<Name> {
    if item.label.kind != ItemKind::Image {
        return Err(Status::failed_precondition(format!(
            "the item {} is no image",
            item.id()
        )));
    }
    database::decode(&item.label.details, "an image in the trash")
}
