//! Applies the files that an operator has repaired on this host while the cluster had no leader.

use std::time::Duration;

use blixard_rpc::{Context, Result};
use blixard_services::auth::Role;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::super::{api::Control as _, shared::Shared};
use crate::{
    cluster::{admission::Record, admission_store::AdmissionStore, gate::Gate, peers::check_key},
    config::MemberSettings,
};

/// Calls a member at its address in the configuration file while it answers only there. The member
/// proves its key, so a wrong or outdated file does no harm.
pub(crate) async fn find_moved_members(shared: Shared) {
    loop {
        if !shared.replica.is_removed() {
            join_all(shared.others().map(|it| find(&shared, it))).await;
        }
        sleep(INTERVAL).await;
    }
}

async fn find(shared: &Shared, used: MemberSettings) -> Option<()> {
    let (id, membership) = (used.id, shared.replica.membership());
    let recorded = MemberSettings::of(id, &membership.members().get(&id)?.info)?;
    let configured = shared
        .directory
        .configured(id)
        .filter(|it| it.key == used.key)?;
    let other = if used == recorded {
        configured
    } else {
        &recorded
    };
    if shared.directory.has_moved(&used, other).await {
        tracing::warn!(kind = "member", member = id, iroh = ?other.iroh, grpc = ?other.grpc, "a member answers at another address");
        membership.redirect(id, other.info());
    }
    Some(())
}

/// Returns the name that marks an administrator in the access file as one of the whole cluster.
pub(crate) fn repaired_name(key: &str) -> String {
    format!("repair-{key:.8}")
}

/// Passes such administrators to the leader, as soon as there is one.
pub(crate) async fn admit_admins(shared: Shared, gate: Gate, admissions: AdmissionStore) {
    loop {
        let listed = gate.admins_in_file().into_iter();
        for admin in listed.filter(|it| it.name() == repaired_name(it.key())) {
            let key = admin.key().to_owned();
            let admitted = async {
                match shared.leader() {
                    _ if admissions.local().await?.peer(&key).is_some() => Ok(()),
                    Some(id) if id == shared.id => admit(&admissions, &gate, id, key).await,
                    Some(id) => {
                        shared
                            .client(id)?
                            .admit_admin(&Context::background(), key)
                            .await
                    }
                    None => Ok(()),
                }
            };
            if let Err(status) = admitted.await {
                tracing::warn!(%status, "the new administrator has its role only on this node, until the leader admits it");
                sleep(5 * INTERVAL).await;
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Admits an administrator on the leader. A removed key stays removed.
pub(crate) async fn admit(
    admissions: &AdmissionStore,
    gate: &Gate,
    node: u64,
    key: String,
) -> Result<()> {
    check_key("key", &key)?;
    let admin = Record::new(&key)
        .with("name", repaired_name(&key))
        .with("role", Role::Admin);
    let is_new = admissions.change(|admission| {
        let is_new = admission.peer(&key).is_none() && !admission.is_removed(&key);
        if is_new {
            admission.set_peer(admin);
        }
        Ok(is_new)
    });
    if is_new.await? {
        gate.audit(
            Some(&key),
            &format!("was made an administrator on the host of node {node}"),
        );
    }
    Ok(())
}

const INTERVAL: Duration = Duration::from_secs(2);
