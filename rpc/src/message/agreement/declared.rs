//! [`Declared`]: the outline and the claims of a method of this program.

use std::any::TypeId;
#[cfg(feature = "grpc")]
use std::sync::OnceLock;

use data_encoding::HEXLOWER;

use super::claim::{Claim, Claimed, Id, id_of};
use crate::{
    encoding::{
        outline::{Encoded, MAX_OUTLINE_BYTES, Outline, identify},
        outlines,
    },
    message::{
        code::Code,
        metadata::Metadata,
        method::{MethodDescriptor, ServiceDescriptor},
        status::Status,
    },
};

/// The types of a method of this program.
pub(crate) struct Declared {
    pub(super) id: Id,
    pub(crate) outline: Outline,
    /// The claim of a call's first attempt.
    first: Claim,
    /// The claim with the outline.
    again: Claim,
    /// The first claim as the value of a header.
    #[cfg(feature = "grpc")]
    pub(crate) header: OnceLock<Option<http::HeaderValue>>,
    /// The full name and the Rust type of each detail of the method's errors.
    errors: Vec<(String, TypeId)>,
}

impl Declared {
    /// Returns the types of a method, or `None` if its descriptor is not part of its service.
    #[inline]
    pub(crate) fn of(method: &MethodDescriptor) -> Option<&'static Self> {
        of_service(method.service()).0.get(method.index)
    }

    fn new(method: &MethodDescriptor, outline: Outline, errors: Vec<(String, TypeId)>) -> Self {
        let Encoded {
            bytes,
            structure_bytes,
        } = outline.encode();
        let id = id_of(method.path, &bytes[..structure_bytes]);
        let sent = if bytes.len() <= MAX_OUTLINE_BYTES {
            &bytes[..]
        } else {
            &[]
        };
        Self {
            first: if method.oneway || method.shape.client_streams() {
                Claim::new(Claim::IN_ADVANCE, &id, sent)
            } else {
                Claim::new(Claim::ID, &id, &[])
            },
            again: Claim::new(Claim::AGAIN, &id, sent),
            #[cfg(feature = "grpc")]
            header: OnceLock::new(),
            id,
            outline,
            errors,
        }
    }

    /// Returns the claim that a transport sends.
    pub(crate) fn claim(&self, claimed: Claimed) -> &Claim {
        match claimed {
            Claimed::MethodAgain => &self.again,
            _ => &self.first,
        }
    }

    /// Returns the refusal with which a server asks for the outline of this claim.
    pub(crate) fn ask(path: &str, claim: &Claim) -> Status {
        let id = claim.parts().map_or(&[][..], |it| it.1);
        let mut metadata = Metadata::new();
        metadata.set(WANTED, HEXLOWER.encode(id).into());
        Status::failed_precondition(format!(
            "{path}: the client has another schema, which the server needs for a comparison; a client sends it \
             by itself if layers and proxies pass on the metadata `{WANTED}` of this status"
        ))
        .with_metadata(metadata)
        .with_not_accepted()
    }

    /// Returns whether a server asks for the outline of this method.
    ///
    /// The refusal repeats the id, so it answers this very call, and no handler has seen the call. This
    /// also holds if a proxy has not passed on that the call was not accepted.
    pub(crate) fn is_asked(method: &MethodDescriptor, status: &Status) -> bool {
        Self::wanted(status)
            .is_some_and(|id| Self::of(method).is_some_and(|it| HEXLOWER.encode(&it.id) == id))
    }

    /// Returns the id of the outline for which a status asks.
    pub(crate) fn wanted(status: &Status) -> Option<&str> {
        let wanted = status.metadata().get(WANTED);
        wanted.filter(|_| status.code() == Code::FailedPrecondition)
    }

    /// Returns whether one of this method's errors has written the detail of a status.
    pub(super) fn has_written(&self, status: &Status) -> bool {
        let first = status.details().first();
        let written = first.and_then(|it| status.detail_type(&it.type_url));
        self.errors.iter().any(|(_, own)| Some(*own) == written)
    }

    /// Removes a typed detail that has the name of one of this method's errors, but another Rust type.
    pub(crate) fn without_foreign_detail(&self, mut status: Status) -> Status {
        for (name, _) in &self.errors {
            let url = format!("type.googleapis.com/{name}");
            if status.detail_type(&url).is_some() && !self.has_written(&status) {
                status = status.without_detail(&url);
            }
        }
        status
    }
}

/// Identifies the types of all methods of a service. Unlike the fingerprint, it covers names and errors.
pub(crate) type ServiceId = [u8; 8];

pub(crate) fn service_id(service: &'static ServiceDescriptor) -> ServiceId {
    of_service(service).1
}

/// Returns the types of all methods.
fn of_service(service: &'static ServiceDescriptor) -> &'static (Vec<Declared>, ServiceId) {
    let erased = service.cache.outlines.get_or_init(|| {
        let all = service.methods.iter().zip(outlines(&service.info()));
        let all = all.map(|(method, (outline, errors))| Declared::new(method, outline, errors));
        let all = Vec::from_iter(all);
        let id = identify(&Vec::from_iter(all.iter().flat_map(|it| it.id)));
        Box::new((all, id))
    });
    erased
        .downcast_ref()
        .expect("only this function stores outlines")
}

/// Key in the metadata of a refusal, whose value is the id of the outline that the server needs.
const WANTED: &str = "blixard-schema-wanted";
