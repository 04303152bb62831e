//! Names the last copy of an image or of a machine before a command gives it up.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
};

use blixard_rpc::{Code, Status, status::OneLine};
use blixard_services::{
    image::{Image, ImageState, ImagesClient},
    node::{NodeHealth as _, NodeHealthClient, ServingState},
};
use futures_util::future::join_all;

use super::status::Admin;
use crate::{Failure, monitor::inventory};

impl Admin {
    /// Returns the images of a node that no other node is known to have.
    ///
    /// # Errors
    ///
    /// Fails if that node does not list its images.
    pub async fn last_images(&self, id: u64) -> Result<Vec<Image>, Status> {
        let of = async |id: &u64| (*id, self.images_on(*id).await);
        only_on(
            id,
            join_all(self.channels.keys().map(of))
                .await
                .into_iter()
                .collect(),
        )
    }

    async fn images_on(&self, id: u64) -> Result<Vec<Image>, Status> {
        let (channel, patience) = (&self.channels[&id], self.patience().await);
        let images = ImagesClient::new(channel.clone()).with(patience.clone());
        match inventory::all_images(&images).await {
            Err(status) if status.code() == Code::Unimplemented => {}
            listed => return listed,
        }
        // A node also runs without the service if the list of its images is damaged.
        let health = NodeHealthClient::new(channel.clone()).with(patience);
        let mut parts = health.check().await?.components.into_iter();
        let damaged = parts.find(|it| it.name == "images" && it.state == ServingState::NotServing);
        damaged.map_or_else(|| Ok(Vec::new()), |it| Err(Status::data_loss(it.reason)))
    }

    /// Describes everything that would leave the cluster with a node, except for its recorded machines.
    pub(super) async fn left_on(&self, id: u64) -> Result<Vec<String>, Status> {
        let strays = async {
            self.control(id)?
                .with(self.patience().await)
                .all_unrecorded()
                .await
        };
        let (strays, images) = tokio::try_join!(strays, self.last_images(id))?;
        let strays = strays.into_iter().map(|it| {
            format!(
                "the unrecorded machine {} (see `blixard vm ls`)",
                OneLine(it.name)
            )
        });
        Ok(strays.chain(images.iter().map(only_copy)).collect())
    }
}

/// Describes one of the [last images](Admin::last_images) of a node.
pub(super) fn only_copy(image: &Image) -> String {
    format!(
        "the only copy of the image {0} (`blixard image get {0}` copies it)",
        OneLine(&image.name)
    )
}

/// Returns whether a person can answer [`confirm`]. In a script, a command that exists to give something up is its own confirmation.
#[must_use]
pub fn is_attended() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks the person at the terminal whether to accept a loss.
///
/// # Errors
///
/// Fails unless the answer is yes.
pub fn confirm(loss: &str) -> Result<(), Failure> {
    eprint!("{}. Continue? [y/N] ", OneLine(loss));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed".into()),
    }
}

/// Compares the contents, because a node fetches the base image of a machine under another name.
fn only_on(
    id: u64,
    mut images: BTreeMap<u64, Result<Vec<Image>, Status>>,
) -> Result<Vec<Image>, Status> {
    images
        .values_mut()
        .flatten()
        .for_each(|all| all.retain(|it| it.state == ImageState::Ready));
    let unknown = || Status::not_found(format!("the folder does not list node {id}"));
    let mut own = images.remove(&id).ok_or_else(unknown)??;
    // A copy on a node that does not answer may be gone.
    let others = Vec::from_iter(images.into_values().flatten().flatten());
    own.retain(|own| others.iter().all(|it| it.hash != own.hash));
    Ok(own)
}

#[cfg(test)]
mod tests {
    use super::{ImageState::*, *};

    #[test]
    fn a_failed_list_is_not_an_empty_one() {
        assert!(only_on(1, [(1, Err(Status::unavailable("detached")))].into()).is_err());
        assert!(only_on(1, [(2, Ok(Vec::new()))].into()).is_err());
    }

    #[test]
    fn only_the_same_complete_content_is_another_copy() {
        let image = |name: &str, hash: &str, state| {
            Ok(vec![Image {
                name: name.to_owned(),
                hash: hash.to_owned(),
                state,
                ..Image::default()
            }])
        };
        for (other, count) in [
            (image("b", "1", Ready), 0),
            (image("a", "2", Ready), 1),
            (image("a", "1", Partial), 1),
            (image("a", "1", Evicted), 1),
            (Err(Status::unavailable("silent")), 1),
        ] {
            assert_eq!(
                only_on(1, [(1, image("a", "1", Ready)), (2, other)].into())
                    .unwrap()
                    .len(),
                count
            );
        }
    }
}
