//! The copies of an image on other nodes, on which its eviction and its name depend.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use blixard_rpc::{Context, Result, Status};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use iroh::EndpointAddr;

use super::{
    api::Images as _,
    host::ImageHost,
    storage::{Here, STAYS_FOR, Spare, blocking},
    validate::{Word, hex},
};
use crate::loss::{Action, Asset, losses};

impl ImageHost {
    /// Describes the images that an action affects. Other nodes verify their copies for that.
    pub async fn assets(&self, action: &Action) -> Vec<Asset> {
        let known = self.0.storage.records().known();
        let affected = known
            .names
            .iter()
            .filter(|it| action.affects_image(it.0))
            .map(|it| it.1.hash());
        let complete = BTreeSet::from_iter(
            affected.filter(|it| known.blobs.get(it).is_some_and(|it| it.here == Here::All)),
        );
        let asked = complete
            .into_iter()
            .map(|hash| self.asset(hash, Vec::new()));
        futures_util::stream::iter(Vec::from_iter(asked))
            .buffered(ASKED_AT_ONCE)
            .collect()
            .await
    }

    /// Describes an image. The providers and the nodes in `also` are asked for a copy.
    async fn asset(&self, hash: Word, also: Vec<EndpointAddr>) -> Asset {
        let net = &self.0.net;
        let others = net
            .providers()
            .into_iter()
            .chain(also)
            .filter(|it| it.id != net.endpoint.id());
        let ask = |other| async move {
            net.client(other)
                .vouch(&Context::background(), hex(&hash))
                .await
                .is_ok()
        };
        let has_copy = FuturesUnordered::from_iter(others.map(ask))
            .any(std::future::ready)
            .await;
        let known = self.0.storage.records().known();
        Asset::Image {
            names: known.names_of(&hash).map(|it| it.0.clone()).collect(),
            has_copy,
        }
    }

    /// Chooses the images that may be evicted for one of this size.
    ///
    /// Two nodes never evict an image on the word of each other: a node that has vouched keeps its
    /// copy for [`STAYS_FOR`], and the answers count for only half as long.
    pub(super) async fn spare(
        &self,
        hash: Word,
        size_bytes: u64,
        providers: &[EndpointAddr],
    ) -> Result<Spare> {
        let mut needed = BTreeSet::new();
        loop {
            let (storage, kept) = (self.0.storage.clone(), needed.clone());
            let chosen =
                blocking(move || storage.plan_room(hash, size_bytes, |it| !kept.contains(it)))
                    .await??;
            let known = self.0.storage.records().known();
            let complete = chosen
                .into_iter()
                .filter(|it| known.blobs.get(it).is_some_and(|it| it.here == Here::All));
            let asked = complete.map(|it| async move {
                let asset = self.asset(it, providers.to_vec()).await;
                // An eviction takes the content from all names, as the departure of the node would.
                (
                    it,
                    losses(&Action::Leave, Ok(vec![asset]))
                        .is_empty()
                        .then(|| Instant::now() + STAYS_FOR / 2),
                )
            });
            let answers = join_all(asked).await;
            if answers
                .iter()
                .all(|it| it.1.is_some_and(|until| Instant::now() < until))
            {
                return Ok(answers
                    .into_iter()
                    .filter_map(|(hash, until)| Some((hash, until?)))
                    .collect());
            }
            needed.extend(answers.iter().filter(|it| it.1.is_none()).map(|it| it.0));
        }
    }

    /// Checks that no member that answers has other content under a name.
    pub(super) async fn check_name(&self, name: &str, hash: &Word) -> Result<()> {
        let net = &self.0.net;
        let asked = net.members().into_iter().map(|it| async {
            net.client(it)
                .with(NAME_PATIENCE)
                .describe(name.to_owned())
                .await
        });
        match join_all(asked)
            .await
            .into_iter()
            .flatten()
            .find(|it| it.image.hash != hex(hash))
        {
            None => Ok(()),
            Some(other) => Err(Status::already_exists(format!(
                "the name {name} refers to the content {} on another node: remove it there first, or use another name",
                other.image.hash
            ))),
        }
    }
}

/// Number of images about which other nodes are asked at the same time.
const ASKED_AT_ONCE: usize = 16;
/// Time that a member has to describe an image.
const NAME_PATIENCE: Duration = Duration::from_secs(3);
