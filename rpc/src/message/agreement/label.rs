//! Labels, which tell the receiver of a typed error which enum has written it.
//!
//! The comparison of a method cannot cover all errors. A layer can fail with any error enum, and so
//! can a method that returns a plain `Status`. The receiver can convert that status into any enum
//! too, and many enums are called `Error`.
//!
//! ```text
//! | hashes of the type URL, the origin, the variant and its text: 4 each | hash of the outline: 8 | outline: the rest |
//! ```

use std::{any::TypeId, sync::OnceLock};

use super::declared::Declared;
use crate::{
    encoding::{
        Describe,
        outline::{Allowed, Name, Outline, conflict, identify},
        outline_of_error,
    },
    message::{method::MethodDescriptor, status::Status},
    platform::Registry,
};

/// A variant of an error enum of this program.
pub(crate) struct ErrorVariant {
    pub(crate) detail: TypeId,
    pub(crate) describe: Describe,
    pub(crate) type_url: &'static str,
    /// The package of the enum, or its Rust path if it has no package.
    pub(crate) origin: &'static str,
    pub(crate) name: &'static str,
    /// The format string of the message. It is empty if `Display` is handwritten.
    pub(crate) text: &'static str,
}

impl ErrorVariant {
    pub(crate) fn label(&self) -> &'static [u8] {
        &self.outlined().1
    }

    /// Returns whether a detail with this label means this variant. `is_declared` says whether the
    /// method that has failed declares this enum.
    pub(crate) fn reads(&self, label: &[u8], is_declared: bool) -> bool {
        let (outline, own) = self.outlined();
        // The label may belong to another detail of the status.
        if label.len() < HEAD_BYTES || label[..4] != own[..4] {
            return true;
        }
        let [same_origin, same_variant, same_text] =
            [4..8, 8..12, 12..16].map(|at| label[at.clone()] == own[at]);
        // Only its origin or the method identifies an enum. Unrelated enums often share a variant and its text.
        if !same_origin && !is_declared {
            return false;
        }
        let is_same_enum = is_declared && (same_origin || same_text);
        match &label[HEAD_BYTES..] {
            _ if label[16..HEAD_BYTES] == own[16..HEAD_BYTES] => true,
            COMPARED => is_declared,
            sent => Outline::decode(sent).is_some_and(|(sent, _)| {
                // Two tags permit another name, but unrelated enums have the same tags too.
                (same_variant || is_same_enum || is_renamed([outline, &sent]))
                    && conflict(outline, &sent).is_none()
            }),
        }
    }

    fn outlined(&self) -> &'static Outlined {
        static ALL: Registry<(TypeId, &str), OnceLock<Outlined>> = Registry::new();
        ALL.of((self.detail, self.name)).get_or_init(|| {
            let outline = outline_of_error(self.describe, self.name);
            let encoded = outline.encode();
            let structure = &encoded.bytes[..encoded.structure_bytes];
            let names = [self.type_url, self.origin, self.name, self.text];
            let mut label = names.map(|it| Name::of(it).0).concat();
            label.extend(identify(structure));
            if HEAD_BYTES + structure.len() <= Status::MAX_LABEL_BYTES {
                label.extend(structure);
            }
            (outline, label)
        })
    }
}

/// Completes the label of a handler's error, if its outline was too large and the method declares the error.
pub(crate) fn mark_compared(status: Status, method: &MethodDescriptor) -> Status {
    let is_declared = || Declared::of(method).is_some_and(|it| it.has_written(&status));
    match status.label() {
        Some(head) if head.len() == HEAD_BYTES && is_declared() => {
            let label = [head, COMPARED].concat();
            status.with_label(&label)
        }
        _ => status,
    }
}

/// Returns whether one of two labels declares that its variant had the name of the other. Only that variant has a kind in the outline.
fn is_renamed(outlines: [&Outline; 2]) -> bool {
    let [own, sent] = outlines.map(|outline| {
        let declaration = &outline.types[outline.response];
        let variant = declaration.members.iter().find(|it| it.kind.is_some())?;
        Some((&variant.name, declaration.allows(variant.number)))
    });
    own.zip(sent)
        .is_some_and(|both| Allowed::if_paired(both.into()).is_none())
}

/// The outline and the label of a variant.
type Outlined = (Outline, Vec<u8>);

/// Size of a label without its outline.
const HEAD_BYTES: usize = 24;

/// Replaces the outline of an error that the server has compared with the client's before it ran the handler.
const COMPARED: &[u8] = &[0];
