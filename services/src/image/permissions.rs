//! [`Permissions`]: access rules for images.

use blixard_rpc::{Code, Result, Status};

use super::{
    messages::ImageState,
    storage::ImageStore,
    validate::{Word, hex},
};

/// Access rules for images.
#[derive(Clone)]
pub(super) struct Permissions {
    pub(super) storage: ImageStore,
}

impl Permissions {
    /// Checks whether a key may fetch an image. Accesses files.
    pub(super) fn fetch(&self, key: &Word, hash: &Word) -> Result<()> {
        self.ask(key, hash, false).map(drop)
    }

    /// Checks whether a key may read an image of this node. Accesses files.
    pub(super) fn read(&self, key: &Word, hash: &Word) -> Result<()> {
        let known = self.storage.records().known();
        if known.names_of(hash).next().is_none() {
            return Err(missing(hash));
        }
        self.fetch(key, hash).map_err(|status| match status.code() {
            Code::PermissionDenied => Status::permission_denied(format!(
                "{}; share the image with the keys of all nodes whose machines use it",
                status.message()
            )),
            _ => status,
        })
    }

    /// Checks whether a key may ask for an image, and returns the image's list of readers. If `coming` is set, an
    /// image that is being fetched is allowed before it is recorded.
    pub(super) fn ask(&self, key: &Word, hash: &Word, coming: bool) -> Result<Vec<String>> {
        let denied = |why: &str| {
            Err(Status::permission_denied(format!(
                "the key {} may not fetch this image: {why}",
                hex(key)
            )))
        };
        let roles = self.storage.config().may.as_ref();
        if roles.is_some_and(|may| !may(key)) {
            return denied("this node has not assigned it the required role");
        }
        let known = self.storage.records().known();
        let mut lists = known.names_of(hash).map(|(_, record)| &record.readers);
        let text = hex(key);
        let allows =
            |list: &&Vec<String>| list.contains(&text) || list.is_empty() && roles.is_some();
        let list = lists.find(allows);
        let Some(list) = list else {
            return if known.names_of(hash).next().is_none() && roles.is_some() {
                if coming {
                    return Ok(Vec::new());
                }
                Err(missing(hash))
            } else {
                denied("it is not among its readers")
            };
        };
        if let Some(blob) = known.blobs.get(hash) {
            match self.storage.state_of(hash, blob) {
                ImageState::Changed => {
                    return Err(Status::not_found(format!(
                        "the copy of the image {} is damaged here",
                        hex(hash)
                    )));
                }
                ImageState::Evicted if !coming => {
                    return Err(Status::not_found(format!(
                        "the image {} is not available here any more",
                        hex(hash)
                    )));
                }
                _ => {}
            }
        }
        Ok(list.clone())
    }
}

fn missing(hash: &Word) -> Status {
    Status::not_found(format!("there is no image {} here", hex(hash)))
}
