//! [`conflict`]: finds a value of a call that the client or the server could misread.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    fmt::Display,
};

use prost_types::field_descriptor_proto::Type;

use super::{
    model::{Declaration, Form, Member, Name, Numbering, Outline},
    rules::{Cardinality, Change, Chosen, Counterpart, FieldKind, Nature, ValueKind, type_name},
};

/// Returns the description of the first conflict: both declarations, the effect and the remedy.
pub(crate) fn conflict(client: &Outline, server: &Outline) -> Option<String> {
    let errors = server
        .errors
        .iter()
        .enumerate()
        .filter_map(|(at, (name, own))| {
            // A detail with another name is not decoded at all. The call and its stream can have two
            // enums with the same name, which are in this order.
            let mut candidates = client.errors.get(at).into_iter().chain(&client.errors);
            let (_, other) = candidates.find(|it| it.0 == *name)?;
            Some(("error", [*other, *own]))
        });
    let parts = [
        ("request", [client.request, server.request]),
        ("response", [client.response, server.response]),
    ];
    let mut steps = 0;
    for (part, root) in parts.into_iter().chain(errors) {
        let (mut open, mut seen) = (VecDeque::from([root]), HashSet::from([root]));
        while let Some(indexes) = open.pop_front() {
            let pair = Pair {
                outlines: [client, server],
                indexes,
                types: [&client.types[indexes[0]], &server.types[indexes[1]]],
                writer: usize::from(part != "request"),
            };
            let members = pair.types.map(|it| it.members.len() + it.gated.len());
            steps += 1 + members[0] + members[1];
            if steps > MAX_STEPS {
                return Some(format!(
                    "the schemas have too many different pairs of types to be compared \
                     (`MAX_STEPS` is {MAX_STEPS}); add a method with another name"
                ));
            }
            if let Some(conflict) = pair.conflict() {
                return Some(format!("in the {part}, {conflict}"));
            }
            open.extend(pair.inner().filter(|it| seen.insert(*it)));
        }
    }
    None
}

/// The two declarations of the same place in a call. In each array, the client comes first.
struct Pair<'a> {
    outlines: [&'a Outline; 2],
    indexes: [usize; 2],
    types: [&'a Declaration; 2],
    /// The side that sends the values.
    writer: usize,
}

impl Pair<'_> {
    fn conflict(&self) -> Option<String> {
        let [client, server] = self.types;
        if client.form == Form::Unknown || server.form == Form::Unknown {
            return None;
        }
        [0, 1]
            .into_iter()
            .find_map(|side| self.wrapped(side))
            .or_else(|| self.other_form())
            .or_else(|| self.moved())
            .or_else(|| self.common().find_map(|it| self.of_members(it)))
    }

    /// Finds a type that `side` sends as a field of another message.
    fn wrapped(&self, side: usize) -> Option<String> {
        let (outer, other) = (self.types[side], self.types[1 - side]);
        // Returns the declaration of a member's value, if it has the name of `other`.
        let namesake = |side: usize, member: &Member| {
            let value = member.kind?.value;
            let inner = self.outlines[side].types.get(value.declaration)?;
            (value.proto == Type::Message && inner.name == other.name).then_some(value.declaration)
        };
        // A type can contain another type with its own name, and can then be renamed.
        let is_other_type = |it: usize| it != self.indexes[1 - side];
        // A renamed type can gain a field whose type has its former name.
        let is_kept = |it: &Member| {
            outer.member(it.number).is_some_and(|own| {
                (own.name == it.name || own.is_chosen()) && namesake(side, own).is_none()
            })
        };
        let is_renamed = !other.members.is_empty() && other.members.iter().all(is_kept);
        let is_decidable = outer.name != other.name
            && !is_renamed
            && other.name != Name::default()
            && !(other.members.iter()).any(|it| namesake(1 - side, it).is_some_and(is_other_type));
        let is_lost = !other.members.is_empty() && other.member(1).is_none();
        let holder = outer.members.iter().find(|it| {
            is_decidable && !it.is_chosen() && namesake(side, it).is_some()
                || is_lost && it.numbering == Numbering::Wrapped
        })?;
        let mut sides = [self.member(side, holder), self.whole(1 - side)];
        sides.rotate_left(side);
        let effect = "one side sends the value as a field of another message, as it does for a result in an \
                      `Arc`, an `Option`, a list or a struct around one value";
        Some(describe(sides, effect, SAME_TYPE))
    }

    fn other_form(&self) -> Option<String> {
        let [client, server] = self.types;
        let has_order = |it: &Declaration| it.members.iter().any(|it| !it.is_chosen());
        let effect = match (client.form, server.form) {
            (Form::Time, Form::Time) if client.name != server.name => {
                "a duration is read as a point in time, or the reverse"
            }
            (Form::Time, _) | (_, Form::Time) if self.types.into_iter().any(is_no_time) => {
                "the seconds and nanoseconds of a time are read as other fields, or the reverse"
            }
            (Form::Standard, other) | (other, Form::Standard)
                if other != Form::Imported
                    && (client.form, client.name) != (server.form, server.name) =>
            {
                "the fields of the two types have different meanings"
            }
            (Form::Tuple, Form::Tuple | Form::Struct) | (Form::Struct, Form::Tuple)
                if client.members.len() != server.members.len()
                    && self.types.into_iter().all(has_order) =>
            {
                "the numbers of values differ, and without names it is unknown which value was added or removed"
            }
            (Form::Struct | Form::Tuple, Form::Choice)
            | (Form::Choice, Form::Struct | Form::Tuple)
                if self.types.iter().all(|it| !it.members.is_empty())
                    && (self.types.into_iter().any(has_order) || self.common().count() > 1) =>
            {
                "only one side has an enum with data, whose variants are sent as fields"
            }
            _ => return None,
        };
        let sides = [0, 1].map(|side| match self.types[side].members[..] {
            [ref only] if self.types[side].name == Name::default() => self.member(side, only),
            _ => self.whole(side),
        });
        Some(describe(sides, effect, SAME_TYPE))
    }

    /// Finds a name whose number follows from the order on at least one side, and differs.
    fn moved(&self) -> Option<String> {
        let [client, server] = self.types;
        let by_name: HashMap<_, _> = named(client).map(|it| (it.name, it)).collect();
        named(server).find_map(|own| {
            let candidates = [client.member(own.number), by_name.get(&own.name).copied()];
            let found = Counterpart::of(own, candidates.into_iter().flatten(), |it| (it.name, it.number));
            let Counterpart::Moved(other) = found else {
                return None;
            };
            if own.is_chosen() && other.is_chosen() {
                return None;
            }
            let sides = [self.member(0, other), self.member(1, own)];
            let effect = "the numbers follow from the order and differ, so the value arrives under another name or is lost";
            Some(describe(sides, effect, self.keep_numbers()))
        })
    }

    fn of_members(&self, members: [&Member; 2]) -> Option<String> {
        let is_imported = self.types.iter().any(|it| it.form == Form::Imported);
        let chosen = match members.map(Member::is_chosen) {
            [false, false] => Chosen::Neither,
            [true, false] | [false, true] if !is_imported => Chosen::One,
            _ => Chosen::Both,
        };
        let sides = || [0, 1].map(|side| self.member(side, members[side]));
        // Without this rule, a member of another platform would pass for a renamed one.
        let is_gated = |side: usize| self.types[1 - side].gated.contains(&members[side].name);
        if chosen != Chosen::Both
            && members[0].name != members[1].name
            && (is_gated(0) || is_gated(1))
        {
            let effect = "`#[cfg]` or `#[not_sent]` has removed one of them from the other build, where its number belongs to another name";
            return Some(describe(sides(), effect, self.keep_numbers()));
        }
        let (written, read) = (members[self.writer].kind?, members[1 - self.writer].kind?);
        let remedy = match written.misread(read, chosen)? {
            change @ Change::Presence => (
                change,
                "add a new optional field, or accept this with `#[tag(n)]` on the field",
            ),
            change => (change, SAME_TYPE),
        };
        Some(describe(sides(), remedy.0, remedy.1))
    }

    /// Returns the members that have the same number on both sides.
    fn common(&self) -> impl Iterator<Item = [&Member; 2]> {
        let [client, server] = self.types;
        let members = server.members.iter();
        members.filter_map(|own| Some([client.member(own.number)?, own]))
    }

    /// Returns the pairs of the messages and enums that the common members contain.
    fn inner(&self) -> impl Iterator<Item = [usize; 2]> {
        let kinds = self
            .common()
            .filter_map(|[client, server]| Some([client.kind?, server.kind?]));
        let values = kinds.flat_map(|kinds| {
            let keys = match kinds.map(|it| it.cardinality) {
                [Cardinality::Map(client), Cardinality::Map(server)] => Some([client, server]),
                _ => None,
            };
            keys.into_iter().chain([kinds.map(|it| it.value)])
        });
        values
            .filter(|it| it.iter().all(|it| it.is_declared()))
            .map(|values| values.map(|it| it.declaration))
    }

    fn keep_numbers(&self) -> &'static str {
        match self.types[1].form {
            Form::Numbers => {
                "give each variant its earlier number with `= n`, and add new ones at the end"
            }
            _ => "give each item its earlier number with `#[tag(n)]`, and add new ones at the end",
        }
    }

    /// Describes a declaration, such as ``struct `File` ``.
    fn whole(&self, side: usize) -> String {
        let declaration = self.types[side];
        let form = match declaration.form {
            Form::Choice => "the enum with data",
            Form::Numbers => "the enum",
            _ => "the message",
        };
        format!("{form} `{}`", self.text(side, declaration.name))
    }

    /// Describes a member, such as `` `File.size: uint64 = 2` ``.
    fn member(&self, side: usize, member: &Member) -> String {
        // A peer sends no names of a `.proto` file.
        let other = self.types[1 - side].member(member.number);
        let name = match other {
            Some(other) if member.name == Name::default() => other.name,
            _ => member.name,
        };
        let name = match self.types[side].name {
            _ if member.numbering == Numbering::Wrapped => "value".to_owned(),
            owner if owner == Name::default() => self.text(side, name).to_owned(),
            owner => format!("{}.{}", self.text(side, owner), self.text(side, name)),
        };
        let kind = member.kind.map(|it| format!(": {}", self.kind(side, it)));
        format!("`{name}{} = {}`", kind.unwrap_or_default(), member.number)
    }

    fn kind(&self, side: usize, kind: FieldKind) -> String {
        let name = |value: ValueKind| match value.nature {
            Nature::Json | Nature::Postcard | Nature::Uuid => format!("{:?}", value.nature),
            Nature::Digits => "128-bit number".to_owned(),
            Nature::Array(length) => format!("[u8; {length}]"),
            _ if value.is_declared() => {
                let declaration = &self.outlines[side].types[value.declaration];
                self.text(side, declaration.name).to_owned()
            }
            _ => type_name(value.proto).to_owned(),
        };
        match (kind.cardinality, name(kind.value)) {
            (Cardinality::One | Cardinality::Variant, value) => value,
            (Cardinality::Optional, value) => format!("optional {value}"),
            (Cardinality::List, value) => format!("repeated {value}"),
            (Cardinality::Set, value) => format!("set<{value}>"),
            (Cardinality::Map(key), value) => format!("map<{}, {value}>", name(key)),
        }
    }

    fn text(&self, side: usize, name: Name) -> &str {
        let text = [side, 1 - side]
            .into_iter()
            .find_map(|it| self.outlines[it].texts.get(&name));
        text.map_or("_", String::as_str)
    }
}

impl Member {
    fn is_chosen(&self) -> bool {
        self.numbering == Numbering::Chosen
    }
}

fn named(declaration: &Declaration) -> impl Iterator<Item = &Member> {
    let members = declaration.members.iter();
    members.filter(|it| declaration.form.compares_name(it.numbering))
}

/// Returns whether a declaration has other members in the places of a time's fields.
fn is_no_time(declaration: &Declaration) -> bool {
    [(1, "seconds"), (2, "nanos")]
        .into_iter()
        .any(|(number, name)| {
            let member = declaration.member(number);
            member.is_some_and(|it| !it.is_chosen() && it.name != Name::of(name))
        })
}

fn describe([client, server]: [String; 2], effect: impl Display, remedy: impl Display) -> String {
    format!("the client has {client} and the server has {server}: {effect}; {remedy}")
}

const SAME_TYPE: &str = "keep the earlier type, and add a field or a method for the new one";

/// Maximum number of members that one comparison visits. Two versions of the largest outline need a
/// tenth of this, but a peer can build types that multiply the pairs.
const MAX_STEPS: usize = 250_000;
