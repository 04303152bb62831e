//! [`Declared`]: the facts about Rust types that a descriptor keeps in its comments.

use std::collections::{BTreeMap, HashMap};

use blixard_rpc::internal::outline::{ALWAYS_SET, Allowed, FROM_RUST};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};

/// The comments of the fields and enum values of a set, by the full name of their type and their number.
#[derive(Debug, Default)]
pub(super) struct Declared(BTreeMap<(String, i32), String>);

impl Declared {
    pub(super) fn new(set: &FileDescriptorSet) -> Self {
        let mut declared = Self::default();
        for file in &set.file {
            let mut walk = Walk {
                comments: comments(file),
                out: &mut declared,
            };
            walk.enums(file.package(), &[FILE_ENUMS], &file.enum_type);
            walk.messages(file.package(), &[FILE_MESSAGES], &file.message_type);
        }
        declared
    }

    /// Returns the differences between versions that a member allows.
    pub(super) fn allows(&self, owner: &str, number: i32) -> Allowed<String> {
        Allowed::of_comment(self.comment(owner, number))
    }

    /// Returns whether a field of a file that [is from Rust](is_from_rust) holds one message and is not an `Option`.
    pub(super) fn is_always_set(&self, owner: &str, number: i32) -> bool {
        self.comment(owner, number).ends_with(ALWAYS_SET)
    }

    fn comment(&self, owner: &str, number: i32) -> &str {
        self.0
            .get(&(owner.to_owned(), number))
            .map_or("", String::as_str)
    }
}

/// Returns whether the descriptor comes directly from Rust types. Its `.proto` text does not show that.
pub(super) fn is_from_rust(file: &FileDescriptorProto) -> bool {
    let mut locations = file.source_code_info.iter().flat_map(|it| &it.location);
    locations.any(|it| it.trailing_comments() == FROM_RUST)
}

struct Walk<'a> {
    comments: HashMap<Vec<i32>, String>,
    out: &'a mut Declared,
}

impl Walk<'_> {
    fn messages(&mut self, scope: &str, path: &[i32], messages: &[DescriptorProto]) {
        for (message, at) in messages.iter().zip(0..) {
            let (name, below) = (join(scope, message.name()), |it| [path, &[at, it]].concat());
            self.members(
                &name,
                &below(MEMBERS),
                message.field.iter().map(|it| it.number()),
            );
            self.enums(&name, &below(NESTED_ENUMS), &message.enum_type);
            self.messages(&name, &below(NESTED_MESSAGES), &message.nested_type);
        }
    }

    fn enums(&mut self, scope: &str, path: &[i32], enums: &[EnumDescriptorProto]) {
        for (it, at) in enums.iter().zip(0..) {
            let numbers = it.value.iter().map(|it| it.number());
            self.members(
                &join(scope, it.name()),
                &[path, &[at, MEMBERS]].concat(),
                numbers,
            );
        }
    }

    fn members(&mut self, owner: &str, path: &[i32], numbers: impl Iterator<Item = i32>) {
        for (number, at) in numbers.zip(0..) {
            if let Some(comment) = self.comments.remove(&[path, &[at]].concat()) {
                self.out.0.insert((owner.to_owned(), number), comment);
            }
        }
    }
}

/// Returns the comments of a file by their paths.
fn comments(file: &FileDescriptorProto) -> HashMap<Vec<i32>, String> {
    let mut comments = HashMap::<_, String>::new();
    for location in file.source_code_info.iter().flat_map(|it| &it.location) {
        let comment = comments.entry(location.path.clone()).or_default();
        comment.extend([location.leading_comments(), location.trailing_comments()]);
    }
    comments
}

/// Returns the full name of a declaration.
pub(super) fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

// Numbers of fields in descriptor.proto, used in the paths of the source information.
const FILE_MESSAGES: i32 = 4;
const FILE_ENUMS: i32 = 5;
const MEMBERS: i32 = 2;
const NESTED_MESSAGES: i32 = 3;
const NESTED_ENUMS: i32 = 4;
