//! [`compare`]: finds a value of a call that the client or the server could misread.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    fmt::Display,
};

use prost_types::field_descriptor_proto::Type;

use super::{
    allowed::{Allowed, Gap},
    model::{Declaration, Form, Member, Name, Numbering, Outline},
    rules::{
        Cardinality, Change, Chosen, Counterpart, FieldKind, Nature, ValueKind, is_key, type_name,
    },
    spelling::spellings,
};

/// The result of a comparison.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The description of the first conflict: both declarations, the effect and the remedy.
    pub(crate) conflict: Option<String>,
    /// Whether a request can have a field that the server lacks and may not ignore.
    pub(crate) has_surplus: bool,
    /// Whether the result depends on the client's texts or `serde_options`, so that it does not hold for all outlines with the same id.
    pub(crate) is_particular: bool,
}

/// Returns the description of the first conflict.
pub(crate) fn conflict(client: &Outline, server: &Outline) -> Option<String> {
    compare(client, server).conflict
}

/// Compares all pairs of types that a call can reach.
pub(crate) fn compare(client: &Outline, server: &Outline) -> Comparison {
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
    let (mut steps, mut result) = (0, Comparison::default());
    for (part, root) in parts.into_iter().chain(errors) {
        let (mut open, mut seen) = (VecDeque::from([root]), HashSet::from([root]));
        while let Some(indexes) = open.pop_front() {
            let pair = Pair {
                writer: usize::from(part != "request"),
                ..Pair::of_request([client, server], indexes)
            };
            let members = pair
                .types
                .map(|it| it.members.len() + it.gated.len() + former_names(it).count());
            steps += 1 + members[0] + members[1];
            if steps > MAX_STEPS {
                result.conflict = Some(format!(
                    "the schemas have too many different pairs of types to be compared \
                     (`MAX_STEPS` is {MAX_STEPS}); add a method with another name"
                ));
                return result;
            }
            if pair.writer == 0 {
                result.has_surplus |= pair.only_of(0).any(|it| pair.is_surplus(it));
            } else {
                result.is_particular |= pair
                    .lacking()
                    .any(|it| pair.holds(0, it, Declaration::is_cbor));
            }
            if let Some(conflict) = pair.conflict() {
                // The comparison with a `.proto` file uses the texts of the client's names.
                result.is_particular |= pair.types[1].form == Form::Imported;
                result.conflict = Some(format!("in the {part}, {conflict}"));
                return result;
            }
            open.extend(pair.inner().filter(|it| seen.insert(*it)));
        }
    }
    result
}

/// The two declarations of the same place in a call. In each array, the client comes first.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    outlines: [&'a Outline; 2],
    pub(super) indexes: [usize; 2],
    pub(super) types: [&'a Declaration; 2],
    /// The side that sends the values.
    writer: usize,
}

impl<'a> Pair<'a> {
    /// Returns the declarations with these indexes, as a part of a request.
    pub(super) fn of_request(outlines: [&'a Outline; 2], indexes: [usize; 2]) -> Self {
        Self {
            outlines,
            indexes,
            types: [0, 1].map(|side| &outlines[side].types[indexes[side]]),
            writer: 0,
        }
    }

    /// Returns whether a request fails if it sets this member, which only the client has. An enum decides itself about unknown variants.
    pub(super) fn is_surplus(&self, member: &Member) -> bool {
        let [client, server] = self.types;
        let is_enum = |it: &Declaration| matches!(it.form, Form::Choice | Form::Numbers);
        !(self.follows_protobuf() || is_enum(client) && is_enum(server))
            && client.allows(member.number).if_unknown().is_some()
    }

    /// Describes a field that is set, and that only the client has.
    pub(super) fn unknown(&self, member: &Member) -> String {
        format!(
            "in the request, {}",
            self.one_sided(0, member, Gap::Unknown)
        )
    }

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
            .or_else(|| self.common().find_map(|it| self.replaced(it)))
            .or_else(|| self.misnamed())
            .or_else(|| {
                [0, 1]
                    .into_iter()
                    .find_map(|side| self.renamed_and_moved(side))
            })
            .or_else(|| self.missing())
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
            _ if is_imported => Chosen::Imported,
            _ => Chosen::Tagged,
        };
        let sides = || [0, 1].map(|side| self.member(side, members[side]));
        // Without this rule, a member of another platform would pass for a renamed one.
        let is_gated = |side: usize| self.types[1 - side].gated.contains(&members[side].name);
        if !is_imported
            && !members.iter().all(|it| it.is_chosen())
            && members[0].name != members[1].name
            && (is_gated(0) || is_gated(1))
        {
            let effect = "`#[cfg]` or `#[not_sent]` has removed one of them from the other build, where its number belongs to another name";
            return Some(describe(sides(), effect, self.keep_numbers()));
        }
        let kinds = self.kinds(members)?;
        let (written, read) = (kinds[self.writer], kinds[1 - self.writer]);
        let may_be_missing =
            |side: usize| self.types[side].allows(members[side].number).may_be_missing;
        let remedy = match written.misread(read, chosen)? {
            Change::Presence if may_be_missing(0) || may_be_missing(1) => return None,
            change @ Change::Presence => (
                change,
                "add a new optional field, or write `#[empty_if_missing]` before the field if `None` and an empty value mean the same",
            ),
            change => (change, SAME_TYPE),
        };
        Some(describe(sides(), remedy.0, remedy.1))
    }

    /// Finds two names for one number, unless both sides state the number.
    fn replaced(&self, members: [&Member; 2]) -> Option<String> {
        let has_name = |side: usize| self.types[side].form.compares_name(members[side].numbering);
        if !has_name(0) || !has_name(1) || members.iter().all(|it| it.is_chosen()) {
            return None;
        }
        let gap = Allowed::if_paired([0, 1].map(|side| {
            let member = members[side];
            (&member.name, self.types[side].allows(member.number))
        }))?;
        let sides = [0, 1].map(|side| self.member(side, members[side]));
        Some(describe(sides, gap.effect(), gap.remedy()))
    }

    /// Finds a member that has another name or number in a `.proto` file.
    ///
    /// If the other side states the number too, a field may be renamed, and a new one may take its name. Only names that have changed
    /// places are then a conflict. They arise in a file that was generated from another order of the members.
    fn misnamed(&self) -> Option<String> {
        let file = self.types.iter().position(|it| it.form == Form::Imported)?;
        let (side, is_known) = (1 - file, |it: &&Member| it.name != Name::default());
        let members = self.types[file].members.iter().filter(is_known);
        let by_name: HashMap<_, _> = members.map(|it| (it.name, it)).collect();
        let members = self.types[side].members.iter();
        let spelled = Vec::from_iter(members.filter_map(|it| Some((it, self.spelled(side, it)?))));
        let taken: HashSet<_> = spelled.iter().flat_map(|it| &it.1).collect();
        spelled.iter().find_map(|(own, names)| {
            let paired = self.types[file].member(own.number).filter(is_known);
            if paired.is_some_and(|it| names.contains(&it.name)) {
                return None;
            }
            let is_swapped = paired.is_some_and(|it| taken.contains(&it.name));
            // A former name may belong to a new member by now.
            let namesake = names.first().and_then(|it| by_name.get(it));
            let (other, effect, remedy) = match (namesake, paired) {
                (Some(other), _) if is_swapped || !own.is_chosen() => (*other, MOVED, SAME_FILE),
                (None, Some(other)) if !own.is_chosen() && !self.types[file].is_wrapper() => {
                    (other, Gap::Replaced.effect(), Gap::Replaced.remedy())
                }
                _ => return None,
            };
            let mut sides = [self.member(side, own), self.member(file, other)];
            sides.rotate_left(side);
            Some(describe(sides, effect, remedy))
        })
    }

    /// Returns the names that a `.proto` file can have for a member, beginning with the usual one. `None` if any name is possible.
    fn spelled(&self, side: usize, member: &Member) -> Option<Vec<Name>> {
        let owner = self.types[side];
        match owner.form {
            Form::Imported => return (member.name != Name::default()).then(|| vec![member.name]),
            _ if member.numbering == Numbering::Wrapped => return None,
            Form::Struct => {}
            // A file spells variants differently, so only the text can show that the name is another one.
            Form::Choice | Form::Numbers => _ = self.known_text(side, member.name)?,
            _ => return None,
        }
        let former = &owner.allows(member.number).former_names;
        let texts = [&member.name]
            .into_iter()
            .chain(former)
            .filter_map(|it| self.known_text(side, *it));
        // An only argument can be sent in a wrapper of protobuf.
        let texts = texts.chain((owner.name == Name::default()).then_some("value"));
        let of = match owner.form {
            Form::Numbers => self.text(side, owner.name),
            _ => "",
        };
        Some(texts.flat_map(|it| spellings(it, of)).collect())
    }

    /// Finds a member that `side` has renamed, and whose former name has another number on the other side.
    fn renamed_and_moved(&self, side: usize) -> Option<String> {
        let (renaming, other) = (self.types[side], self.types[1 - side]);
        former_names(renaming).find_map(|(number, name)| {
            let renamed = renaming
                .member(number)
                .filter(|_| other.member(number).is_none())?;
            let former = named(other).find(|it| it.name == name)?;
            // A new member may have taken the former name.
            let is_kept = renaming
                .member(former.number)
                .is_some_and(|it| it.name == name);
            if is_kept || renamed.is_chosen() && former.is_chosen() {
                return None;
            }
            let mut sides = [self.member(side, renamed), self.member(1 - side, former)];
            sides.rotate_left(side);
            let effect = "the item was renamed and has another number, so its value is lost";
            Some(describe(sides, effect, self.keep_numbers()))
        })
    }

    /// Finds a field whose value the reader would invent.
    fn missing(&self) -> Option<String> {
        let reader = 1 - self.writer;
        let options = &self.outlines[reader].serde_options;
        let is_option = |it: &Member| {
            self.holds(reader, it, Declaration::is_cbor)
                && options.contains(&(self.indexes[reader], it.number))
        };
        let member = self.lacking().find(|it| !is_option(it))?;
        Some(self.one_sided(reader, member, Gap::Missing))
    }

    /// Returns the fields that the reader needs and the writer lacks, including those that are an `Option` within CBOR.
    fn lacking(&self) -> impl Iterator<Item = &Member> {
        let reader = 1 - self.writer;
        // A type such as `()` has only one value.
        let is_unit = |it: &Declaration| {
            it.members.is_empty() && !it.follows_protobuf() && it.form != Form::Numbers
        };
        self.only_of(reader).filter(move |member| {
            let allowed = self.types[reader].allows(member.number);
            let gap = member
                .kind
                .and_then(|it| allowed.if_missing(it.cardinality));
            gap.is_some() && !self.follows_protobuf() && !self.holds(reader, member, is_unit)
        })
    }

    fn follows_protobuf(&self) -> bool {
        self.types.iter().any(|it| it.follows_protobuf())
    }

    /// Returns whether a member has exactly one value, whose declaration passes `test`.
    fn holds(&self, side: usize, member: &Member, test: impl Fn(&Declaration) -> bool) -> bool {
        member.kind.is_some_and(|FieldKind { cardinality, value }| {
            cardinality == Cardinality::One
                && value.is_declared()
                && test(&self.outlines[side].types[value.declaration])
        })
    }

    /// Returns the members whose numbers the other side lacks.
    fn only_of(&self, side: usize) -> impl Iterator<Item = &Member> {
        let members = self.types[side].members.iter();
        members.filter(move |it| self.types[1 - side].member(it.number).is_none())
    }

    /// Describes the gap of a field that only `side` has.
    fn one_sided(&self, side: usize, member: &Member, gap: Gap) -> String {
        let mut sides = [self.member(side, member), "no such field".to_owned()];
        sides.rotate_left(side);
        describe(sides, gap.effect(), gap.remedy())
    }

    /// Returns the members that have the same number on both sides.
    fn common(&self) -> impl Iterator<Item = [&Member; 2]> {
        let [client, server] = self.types;
        let members = server.members.iter();
        members.filter_map(|own| Some([client.member(own.number)?, own]))
    }

    /// Returns the kinds of two fields. A `.proto` file has a list of entries in place of a map whose keys protobuf does not permit.
    fn kinds(&self, members: [&Member; 2]) -> Option<[FieldKind; 2]> {
        let mut kinds = [members[0].kind?, members[1].kind?];
        for side in [0, 1] {
            if let (Cardinality::List, Cardinality::Map(key)) =
                (kinds[side].cardinality, kinds[1 - side].cardinality)
                && !is_key(key.proto)
                && kinds[side].value.proto == Type::Message
                && let entry = &self.outlines[side].types[kinds[side].value.declaration]
                && entry.follows_protobuf()
            {
                let value = |number| Some(entry.member(number)?.kind?.value);
                kinds[side] = FieldKind {
                    cardinality: Cardinality::Map(value(1)?),
                    value: value(2)?,
                };
            }
        }
        Some(kinds)
    }

    /// Returns the pairs of the messages and enums that the common members contain.
    fn inner(&self) -> impl Iterator<Item = [usize; 2]> {
        let kinds = self.common().filter_map(|it| self.kinds(it));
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
        // A peer may omit the names of a `.proto` file.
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
            Nature::Json | Nature::Uuid => format!("{:?}", value.nature),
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
        self.known_text(side, name).unwrap_or("_")
    }

    fn known_text(&self, side: usize, name: Name) -> Option<&str> {
        let mut outlines = [side, 1 - side].into_iter().map(|it| self.outlines[it]);
        outlines
            .find_map(|it| it.texts.get(&name))
            .map(String::as_str)
    }
}

impl Member {
    fn is_chosen(&self) -> bool {
        self.numbering == Numbering::Chosen
    }
}

/// Returns each former name with the number of its member.
fn former_names(declaration: &Declaration) -> impl Iterator<Item = (i32, Name)> {
    let allowed = declaration.allowed.iter();
    allowed.flat_map(|(number, it)| it.former_names.iter().map(move |name| (*number, *name)))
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

const MOVED: &str = "the numbers differ, so the value arrives under another name or is lost";

const SAME_FILE: &str =
    "generate both sides from the same `.proto` file, or give each item its earlier number";

const SAME_TYPE: &str = "keep the earlier type, and add a field or a method for the new one";

/// Maximum number of members that one comparison visits. Two versions of the largest outline need a
/// tenth of this, but a peer can build types that multiply the pairs.
const MAX_STEPS: usize = 250_000;
