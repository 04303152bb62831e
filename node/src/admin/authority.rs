//! Replaces the authority of a running cluster, and the certificate of a client.

use std::path::Path;

use blixard_rpc::{Context, internal::small_file};
use blixard_services::cluster::{ClusterAdmin as _, MemberStatus};

use super::status::Admin;
use crate::{
    Failure,
    certificates::authority::{self, CERTIFICATE_FILE, KEY_FILE},
    control::Control as _,
    durable,
    output::say,
};

/// Replaces the authority in three rounds, between which all members accept each other's
/// certificates. After an interruption, the command can be repeated.
pub(crate) async fn replace(folder: &Path) -> Result<(), Failure> {
    let admin = Admin::current(folder).await?;
    let members = admin.cluster().await?.list().await?.members;
    for member in &members {
        if member.status == MemberStatus::Joined || !admin.answers(member.id).await {
            return Err(format!(
                "node {} does not answer: start or remove it; nothing was changed",
                member.id
            )
            .into());
        }
    }
    let (certificate, key) = authority::generate("blixard")?;
    for (key, alone, done) in [
        (None, false, "trust the new authority"),
        (Some(&key), false, "have a new certificate"),
        (Some(&key), true, "refuse the old authority"),
    ] {
        for member in &members {
            let trusted = admin
                .control(member.id)?
                .trust(
                    &Context::background(),
                    certificate.clone(),
                    key.cloned(),
                    alone,
                )
                .await;
            trusted.map_err(|status| format!("node {}: {}", member.id, status.message()))?;
        }
        admin.renew(folder, true).await?;
        say!("all {} nodes {done}", members.len());
    }
    if folder.join(KEY_FILE).exists() {
        durable::replace(&folder.join(KEY_FILE), &key)?;
    }
    admin.close().await;
    Ok(())
}

impl Admin {
    /// Fetches the authorities and a valid certificate into the folder. Returns whether a file has changed.
    /// Files that still work are replaced only if `early` is set.
    pub(super) async fn renew(&self, folder: &Path, early: bool) -> Result<bool, Failure> {
        let own = folder.join("client/certificate.pem");
        let old = small_file::read_to_string(&own)?;
        let new = self
            .control(self.informed().await?.0)?
            .credentials(old.clone(), early)
            .await?;
        let works = new.certificate == old
            && small_file::read_to_string(folder.join(CERTIFICATE_FILE))?
                .contains(&new.authorities);
        // The clock of the node may be wrong.
        if !early && (works || !crate::certificates::is_current(&new.certificate)) {
            return Ok(false);
        }
        let mut has_changed = false;
        for (file, text) in [
            (folder.join(CERTIFICATE_FILE), new.authorities),
            (own, new.certificate),
        ] {
            if small_file::read_to_string(&file)? != text {
                durable::replace(&file, &text)?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }
}
