//! The folder with the keys and the list of members that commands use.

use std::{
    env, io,
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_rpc::runner::{MigrationStrategy, Prefer};
use blixard_services::cluster::{
    ClusterAdmin as _, ListResponse, Member, MemberReachability, MemberStatus,
};
use tokio::time::timeout;

use super::{
    files::{listed, read_members, write_members},
    install,
    status::Admin,
};
use crate::{Failure, layout::Layout};

/// Returns the folder that commands use if the user names none: `BLIXARD_CLUSTER`, the current folder if it lists members, or the folder of
/// `node install`.
#[must_use]
pub fn default_folder() -> PathBuf {
    let is_installed = || !Path::new("members").exists() && Path::new(install::CONFIG).exists();
    match env::var_os("BLIXARD_CLUSTER") {
        Some(folder) => folder.into(),
        None if is_installed() => install::ADMIN.into(),
        None => ".".into(),
    }
}

impl Admin {
    /// Opens the client of a folder, after it has updated the members and the certificates in the folder.
    pub(crate) async fn current(folder: &Path) -> Result<Self, Failure> {
        Ok(Self::updated(Prefer::default(), folder).await?.0)
    }

    /// Opens the client of a folder, and updates the folder if members or the authority have changed.
    /// Also returns the members that the leader cannot reach.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder does not contain a cluster, or if a member runs a release before 0.2.0.
    pub async fn updated(prefer: Prefer, folder: &Path) -> Result<(Self, Vec<u64>), Failure> {
        let mut admin = Self::preferring(prefer, folder).await?;
        // Meanwhile, the first calls connect. With an outdated certificate, only the renewal succeeds.
        let current = async {
            admin.leaders(GENERATION_PATIENCE).await?;
            Ok::<_, Failure>(admin.members().await)
        };
        let (renewed, list, _) =
            tokio::join!(admin.renew(folder, false), current, admin.distance());
        let mut list = list?;
        if renewed.unwrap_or_default() {
            admin = admin.reopen(prefer, folder).await?;
            list = admin.members().await;
        }
        let Some(list) = list else {
            return Ok((admin, Vec::new()));
        };
        // If most known members are missing, they may be down while a node with old data answers. Only
        // `member ls` accepts such a list.
        let kept = list
            .members
            .iter()
            .filter(|it| it.status != MemberStatus::Joined && admin.channels.contains_key(&it.id));
        if kept.count() * 2 >= admin.channels.len()
            && admin.save(folder, &list).await.unwrap_or_default()
        {
            admin = admin.reopen(prefer, folder).await?;
        }
        let down = list
            .members
            .iter()
            .filter(|it| it.reachable == MemberReachability::Unreachable);
        Ok((admin, down.map(|it| it.id).collect()))
    }

    /// Writes a trusted list to the folder, and returns whether the folder has changed. A member keeps
    /// its address until it answers at the listed one, which may be older than a repair of the folder.
    pub(super) async fn save(&self, folder: &Path, list: &ListResponse) -> io::Result<bool> {
        if !self.trusts(list).await {
            return Ok(false);
        }
        let (known, mut members) = (read_members(folder)?, list.members.clone());
        for new in &mut members {
            let old = known
                .iter()
                .find(|it| it.key == new.key && (&it.iroh, &it.grpc) != (&new.iroh, &new.grpc));
            if let Some(old) = old
                && !answers_at(folder, new, self.distance().await).await
            {
                (new.iroh, new.grpc) = (old.iroh.clone(), old.grpc.clone());
            }
        }
        write_members(folder, &members)
    }

    async fn members(&self) -> Option<ListResponse> {
        let patience = MEMBERS_PATIENCE + 3 * self.distance().await;
        timeout(patience, async {
            self.cluster().await.ok()?.list().await.ok()
        })
        .await
        .ok()?
    }

    async fn reopen(self, prefer: Prefer, folder: &Path) -> Result<Self, Failure> {
        let _ = timeout(CLOSE_PATIENCE, self.close()).await;
        Self::preferring(prefer, folder).await
    }
}

/// Returns whether a member answers at these addresses. A new endpoint knows no other path to it.
pub(super) async fn answers_at(folder: &Path, member: &Member, distance: Duration) -> bool {
    let layout = Layout::with_members(folder, listed(std::slice::from_ref(member)));
    let Ok(admin) = Admin::with_layout(MigrationStrategy::default(), &layout).await else {
        return false;
    };
    let answers = timeout(ADDRESS_PATIENCE + 2 * distance, admin.answers(member.id)).await;
    let _ = timeout(CLOSE_PATIENCE, admin.close()).await;
    answers.unwrap_or_default()
}

const ADDRESS_PATIENCE: Duration = Duration::from_secs(4);
const MEMBERS_PATIENCE: Duration = Duration::from_secs(1);
const CLOSE_PATIENCE: Duration = Duration::from_millis(50);
const GENERATION_PATIENCE: Duration = Duration::from_millis(100);
