//! Names the last copy of an image or of a machine before a command gives it up.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal as _},
};

use blixard_rpc::status::OneLine;
use blixard_services::image::{Image, ImageState, ImagesClient};
use futures_util::future::join_all;

use super::status::Admin;
use crate::{Failure, monitor::inventory};

impl Admin {
    /// Returns the images of a node that no other node is known to have.
    pub async fn last_images(&self, id: u64) -> Vec<Image> {
        let of = async |id: &u64| {
            (
                *id,
                inventory::images(
                    &ImagesClient::new(self.channels[id].clone()).with(self.patience().await),
                )
                .await,
            )
        };
        only_on(
            id,
            join_all(self.channels.keys().map(of))
                .await
                .into_iter()
                .collect(),
        )
    }

    /// Describes everything that would leave the cluster with a node, except for its recorded machines.
    pub(super) async fn left_on(&self, id: u64) -> Vec<String> {
        let strays = async {
            self.control(id)?
                .with(self.patience().await)
                .all_unrecorded()
                .await
        };
        let (strays, images) = tokio::join!(strays, self.last_images(id));
        let strays = strays.into_iter().flatten().map(|it| {
            format!(
                "the unrecorded machine {} (see `blixard vm ls`)",
                OneLine(it.name)
            )
        });
        let images = images.into_iter().map(|it| {
            format!(
                "the only copy of the image {0} (`blixard image get {0}` copies it)",
                OneLine(it.name)
            )
        });
        strays.chain(images).collect()
    }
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
fn only_on(id: u64, mut images: BTreeMap<u64, Vec<Image>>) -> Vec<Image> {
    images
        .values_mut()
        .for_each(|all| all.retain(|it| it.state == ImageState::Ready));
    let mut own = images.remove(&id).unwrap_or_default();
    own.retain(|own| images.values().flatten().all(|it| it.hash != own.hash));
    own
}

#[cfg(test)]
mod tests {
    use super::{ImageState::*, *};

    #[test]
    fn only_the_same_complete_content_is_another_copy() {
        let image = |name: &str, hash: &str, state| {
            vec![Image {
                name: name.to_owned(),
                hash: hash.to_owned(),
                state,
                ..Image::default()
            }]
        };
        for (other, count) in [
            (image("b", "1", Ready), 0),
            (image("a", "2", Ready), 1),
            (image("a", "1", Partial), 1),
            (image("a", "1", Evicted), 1),
        ] {
            assert_eq!(
                only_on(1, [(1, image("a", "1", Ready)), (2, other)].into()).len(),
                count
            );
        }
    }
}
