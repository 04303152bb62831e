//! [`ChangeRequest`]: a change with its request id, which makes it idempotent.

use blixard_rpc::{Result, Status};
use uuid::Uuid;

use super::draft::{Answer, Draft};
use crate::vm::api::Change;

/// Maximum length of a request id, in bytes.
pub(crate) const MAX_REQUEST_ID_BYTES: usize = 64;

/// A change that a client requested.
#[derive(Clone, Debug)]
pub(crate) struct ChangeRequest {
    /// Name of the machine.
    pub(crate) name: String,
    pub(crate) change: Change,
    /// Hash of the request, to detect that a request id is reused for a different request.
    digest: [u8; 16],
}

impl ChangeRequest {
    pub(crate) fn new(name: &str, change: Change, content: &str) -> Result<Self> {
        let length = change.request_id.len();
        if length > MAX_REQUEST_ID_BYTES {
            return Err(Status::invalid_argument(format!(
                "a request id has at most {MAX_REQUEST_ID_BYTES} bytes, and not {length}: use a UUID"
            )));
        }
        let digest = Uuid::new_v5(
            &Uuid::NAMESPACE_OID,
            format!("{name}\0{content}").as_bytes(),
        );
        Ok(Self {
            name: name.to_owned(),
            change,
            digest: digest.into_bytes(),
        })
    }

    /// Returns the previous response if the change was made before.
    ///
    /// Otherwise, returns `None` after checking that the machine has the expected version.
    pub(crate) fn previous_answer(&self, draft: &Draft<'_>) -> Result<Option<Answer>> {
        let Change {
            request_id,
            if_version,
            ..
        } = &self.change;
        if let Some(done) = draft.done(request_id).filter(|_| !request_id.is_empty()) {
            if done.digest != self.digest {
                return Err(Status::invalid_argument(format!(
                    "the request id {request_id} was used for another change: use a new one for each"
                )));
            }
            return Ok(Some((done.vm.clone(), done.changed)));
        }
        if let Some(wanted) = if_version
            && let Some(record) = draft.get(&self.name)
            && *wanted != record.version
        {
            return Err(Status::aborted(format!(
                "{} is at version {}, and not {wanted}: read it again",
                self.name, record.version
            )));
        }
        Ok(None)
    }

    /// Stores the response for retries.
    pub(crate) fn remember(&self, draft: &mut Draft<'_>, answer: &Answer) {
        let id = self.change.request_id.clone();
        draft.remember(id, &self.digest, answer);
    }
}
