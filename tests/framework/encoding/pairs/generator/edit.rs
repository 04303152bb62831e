//! The edits that programmers make.

use crate::{
    model::{Declaration, Kind, Member, Service, Type},
    random::Random,
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Edit {
    Append,
    Insert,
    Remove,
    Swap,
    /// Swaps two members of the same type.
    SwapAlike,
    /// Renames a member with `#[renamed_from(..)]`.
    RenameMember,
    RenameType,
    /// Puts a member behind `#[cfg]`.
    Gate,
    /// The same, before a member of the same type.
    GateAlike,
    /// Gives each build another member in the same place.
    Alternative,
    Widen,
    Narrow,
    Retype,
    /// Puts a type into an `Option` or a list.
    Contain,
    /// Puts a type into a `Box`, an `Arc` or a struct around one value.
    Point,
    /// The same, for a result that is a message.
    PointResult,
    /// Makes a type the first field of a new struct.
    Nest,
    Unwrap,
    /// Changes the form of a variant's data.
    Reshape,
    /// Appends the first variant with data to the enum of a result.
    GainData,
    /// Replaces the arguments with one struct.
    Bundle,
    /// Replaces a type with another that protobuf also sends as bytes.
    RetypeBytes,
    /// Returns the error as a plain status.
    UndeclareError,
    /// Returns another enum with the same name.
    ReplaceError,
    /// Replaces a type with another of the same encoding, such as `String` with `Arc<str>`.
    Respell,
    Alias,
    /// Changes between a plain number, `NonZero` and 128 bits.
    RetypeNumber,
    RetypeKey,
    /// Replaces a range, a `Result`, a map or a tuple with a form that has similar bytes.
    RetypeForm,
    /// Adds or removes a value of a tuple.
    Resize,
    /// Puts `#[convert(serde)]` on a field.
    Convert,
    /// Replaces a serde type with its next version.
    Evolve,
    /// Puts `#[not_sent]` on a field.
    Withhold,
    /// Adds or removes the names of all fields.
    ToggleNames,
    /// Adds or removes the `#[unknown]` variant.
    ToggleUnknown,
    /// Changes what no peer may notice: `Drop`, a type parameter, references and the setting `serde`.
    Restyle,
    /// Adds the first argument beside a stream.
    Accompany,
    AppendOption,
    /// Appends a field with `#[empty_if_missing]`, and sometimes with `#[ignorable]`.
    AppendDeclared,
    /// Removes a last field that the old version has declared with both attributes.
    Retire,
    /// Renames a member without an attribute.
    RenameSilently,
    /// Puts another member of the same type in the place of a member.
    Replace,
    /// Adds a field to a type of prost.
    EvolveProst,
    /// Changes the width or the sign of a number in a type of prost.
    RetypeProst,
    /// Renames a field of a serde type that has a default.
    RenameSerde,
}

impl Edit {
    pub(crate) const ALL: [Self; 45] = [
        Self::Append,
        Self::Insert,
        Self::Remove,
        Self::Swap,
        Self::SwapAlike,
        Self::RenameMember,
        Self::RenameType,
        Self::Gate,
        Self::GateAlike,
        Self::Alternative,
        Self::Widen,
        Self::Narrow,
        Self::Retype,
        Self::Contain,
        Self::Point,
        Self::PointResult,
        Self::Nest,
        Self::Unwrap,
        Self::Reshape,
        Self::GainData,
        Self::Bundle,
        Self::RetypeBytes,
        Self::UndeclareError,
        Self::ReplaceError,
        Self::Respell,
        Self::Alias,
        Self::RetypeNumber,
        Self::RetypeKey,
        Self::RetypeForm,
        Self::Resize,
        Self::Convert,
        Self::Evolve,
        Self::Withhold,
        Self::ToggleNames,
        Self::ToggleUnknown,
        Self::Restyle,
        Self::Accompany,
        Self::AppendOption,
        Self::AppendDeclared,
        Self::Retire,
        Self::RenameSilently,
        Self::Replace,
        Self::EvolveProst,
        Self::RetypeProst,
        Self::RenameSerde,
    ];

    /// Edits a random place of `new`. Returns `false` and changes nothing if the edit does not suit that place.
    pub(crate) fn apply(self, old: &mut Service, new: &mut Service, random: &mut Random) -> bool {
        let mut edited = (old.clone(), new.clone());
        let is_done = self.edit(&mut edited.0, &mut edited.1, random).is_some()
            && edited.0.is_supported()
            && edited.1.is_supported();
        if is_done {
            (*old, *new) = edited;
        }
        is_done
    }

    fn edit(self, old: &mut Service, new: &mut Service, random: &mut Random) -> Option<()> {
        let index = random.below(old.declarations.len());
        require(
            new.declarations[index]
                .members
                .first()
                .is_none_or(|it| !is_bundle(new, it)),
        )?;
        let (declaration, kind) = (&mut new.declarations[index], old.declarations[index].kind);
        let count = declaration.members.len();
        let at = random.below(count.max(1));
        // An enum needs a variant, and a single value without a name is another form.
        let fewest = if declaration.is_positional {
            2
        } else {
            usize::from(declaration.is_enum())
        };
        let may_go = at < count && declaration.compiled().count() > fewest;
        // The value of an alias or a newtype is no field. Its type must stay ordered if it is a key.
        require(
            !matches!(kind, Kind::Alias | Kind::Newtype)
                || matches!(
                    self,
                    Self::Widen | Self::Narrow | Self::Respell | Self::RetypeNumber
                ),
        )?;
        match self {
            Self::Append | Self::Insert => {
                require(matches!(self, Self::Append) || at < count)?;
                // A peer that omits a required field fails the call, even without a comparison.
                random.append(new, index, 1);
                require(!requires_value(
                    new,
                    new.declarations[index].members.last()?.data.as_ref(),
                ))?;
                if matches!(self, Self::Insert) {
                    new.declarations[index].members[at..].rotate_right(1);
                }
            }
            Self::AppendOption | Self::AppendDeclared => {
                require(!declaration.is_enum())?;
                random.append(new, index, 1);
                let data = new.declarations[index].members.last()?.data.clone()?;
                let is_required = new.requires(&data);
                let member = new.declarations[index].members.last_mut()?;
                member.may_be_ignored = random.below(2) == 0;
                member.may_be_missing = matches!(self, Self::AppendDeclared);
                member.data = Some(match data {
                    data if member.may_be_missing => require(!is_required).map(|()| data)?,
                    Type::Serde(_) => Type::Serde("Option<Note>"),
                    data => Type::within("Option", data),
                });
            }
            Self::Retire => {
                require(may_go && !declaration.is_enum())?;
                let removed = declaration.members.pop().filter(|it| !it.is_gated)?;
                let mut members = old.declarations[index].members.iter_mut();
                let member = members.find(|it| it.identity == removed.identity)?;
                (member.may_be_missing, member.may_be_ignored) = (true, true);
            }
            Self::Replace => {
                require(!declaration.is_tagged && !declaration.is_positional)?;
                let member = declaration.members.get_mut(at).filter(|it| !it.is_gated)?;
                *member = random.member(member.tag, member.data.clone());
            }
            Self::Remove => {
                require(may_go)?;
                declaration.members.remove(at);
            }
            Self::Swap | Self::SwapAlike => {
                let other = random.below(count.max(1));
                require(at != other)?;
                let [one, two] = [at, other].map(|it| &declaration.members[it].data);
                require(
                    matches!(self, Self::Swap)
                        || one.is_some()
                            && one == two
                            && !declaration.is_tagged
                            && !declaration.is_positional,
                )?;
                declaration.members.swap(at, other);
            }
            Self::RenameMember | Self::RenameSilently => {
                require(!declaration.is_positional)?;
                let member = declaration
                    .members
                    .get_mut(at)
                    .filter(|it| !it.is_gated && !it.is_local)?;
                if matches!(self, Self::RenameMember) {
                    member.former_names.push(member.name);
                }
                member.name = random.fresh();
            }
            Self::RenameType => {
                // The name of an error is part of the wire format.
                require(matches!(kind, Kind::Struct | Kind::Enum))?;
                declaration.name = random.fresh();
            }
            Self::Gate | Self::GateAlike | Self::Alternative => {
                require(may_go && kind != Kind::Arguments && !declaration.members[at].is_gated)?;
                if matches!(self, Self::GateAlike) {
                    let next = declaration.members.get(at + 1)?;
                    require(!declaration.is_tagged && next.data == declaration.members[at].data)?;
                }
                declaration.members[at].is_gated = true;
                let gated = declaration.members[at].clone();
                if matches!(self, Self::Alternative) {
                    let mut other = random.member(gated.tag + 100, gated.data.clone());
                    require(matches!(other.data, None | Some(Type::Scalar(_))))?;
                    declaration.members.insert(at + 1, other.clone());
                    other.is_gated = true;
                    old.declarations[index].members.push(other);
                }
            }
            Self::Reshape => {
                require(
                    matches!(kind, Kind::Enum | Kind::Error)
                        && at < count
                        && !declaration.is_plain(),
                )?;
                let before = declaration.members[at].data.clone();
                let after = match before.clone() {
                    Some(value) if !is_fields(new, &value) => {
                        let mut fields = random.empty(Kind::Fields);
                        // The value of a variant has the identity 0.
                        fields.members.push(Member {
                            identity: 0,
                            ..random.member(1, Some(value))
                        });
                        fields.is_tagged = false;
                        Some(new.declare(fields))
                    }
                    Some(_) => None,
                    None => Some(random.payload(new, 1)?),
                };
                let is_like_empty = |it: &Option<Type>| {
                    it.as_ref().is_none_or(|it| {
                        new.declared(it, Kind::Fields).is_some_and(|fields| {
                            fields.numbered().iter().all(|it| new.may_miss(it.1))
                        })
                    })
                };
                new.is_retyped |= !is_like_empty(&before) || !is_like_empty(&after);
                new.declarations[index].members[at].data = after;
            }
            Self::GainData => {
                require(
                    new.result == Type::Declared(index) && declaration.is_plain() && count > 2,
                )?;
                random.append(new, index, 0);
                new.declarations[index].members.last_mut()?.data = Some(Type::Scalar("u32"));
            }
            Self::Bundle => {
                require(index == 0 && count > 1)?;
                let bundle = Declaration {
                    kind: Kind::Bundle,
                    name: random.fresh(),
                    ..declaration.clone()
                };
                let bundle = new.declare(bundle);
                new.declarations[0].members = vec![random.member(1, Some(bundle))];
                new.declarations[0].is_tagged = false;
            }
            Self::UndeclareError | Self::ReplaceError => {
                require(new.error.is_some() && new.declares_error)?;
                new.declares_error = false;
                if matches!(self, Self::ReplaceError) {
                    new.declares_error = random.below(2) == 0;
                    new.is_retyped |= new.declares_error;
                    new.error = Some(random.declaration(new, Kind::Error, 1));
                }
            }
            Self::Withhold => {
                require(matches!(kind, Kind::Struct | Kind::Fields) && !old.is_in_key(index))?;
                let member = declaration.members.get_mut(at)?;
                require(matches!(
                    member.data,
                    Some(Type::Scalar("u32" | "u64" | "i32" | "String"))
                ))?;
                member.is_local = true;
                (member.may_be_missing, member.may_be_ignored) = (false, false);
                member.former_names.clear();
            }
            Self::Convert => {
                require(!declaration.is_tagged)?;
                let member = declaration.members.get_mut(at).filter(|it| !it.is_local)?;
                let Some(Type::Scalar(name @ ("u32" | "i128" | "f64" | "String" | "Vec<u8>"))) =
                    member.data
                else {
                    return None;
                };
                member.data = Some(Type::Serde(name));
                new.is_retyped = true;
            }
            Self::ToggleNames => {
                require(
                    matches!(kind, Kind::Struct | Kind::Fields)
                        && declaration.compiled().count() > 1,
                )?;
                declaration.is_positional ^= true;
            }
            Self::ToggleUnknown => {
                require(kind == Kind::Enum)?;
                declaration.is_closed ^= true;
            }
            Self::Restyle => {
                require(matches!(kind, Kind::Struct | Kind::Enum))?;
                declaration.has_drop ^= true;
                declaration.is_generic ^= true;
                new.has_serde ^= true;
                for argument in &mut new.declarations[0].members {
                    argument.is_borrowed ^= true;
                }
            }
            Self::Accompany => {
                require(index == 0 && count == 0 && old.declarations[0].members.is_empty())?;
                // The declarations of the items need the same indexes in both versions.
                require(old.items.is_none() && old.declarations.len() == new.declarations.len())?;
                old.items = Some(random.field(old, 1));
                new.items.clone_from(&old.items);
                new.declarations
                    .extend_from_slice(&old.declarations[new.declarations.len()..]);
                random.append(new, 0, 1);
            }
            Self::PointResult => {
                require(new.is_message(&new.result))?;
                new.result = Self::Point.replace(new.result.clone(), new, random)?;
            }
            _ if new.items.is_some() && random.below(4) == 0 => {
                new.items = Some(self.retype(new.items.clone()?, new, random)?);
            }
            _ if random.below(4) == 0 => {
                new.result = self.retype(new.result.clone(), new, random)?
            }
            _ => {
                // The rules of protobuf alone apply to a chosen number, and they accept most other types.
                require(!declaration.is_tagged || self.is_compatible())?;
                let before = declaration
                    .members
                    .get(at)
                    .filter(|it| !it.is_local)?
                    .data
                    .clone()?;
                require(!is_fields(new, &before))?;
                let after = self.retype(before, new, random)?;
                new.declarations[index].members[at].data = Some(after);
            }
        }
        Some(())
    }
}

pub(crate) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn is_fields(service: &Service, of: &Type) -> bool {
    service.declared(of, Kind::Fields).is_some()
}

fn is_bundle(service: &Service, member: &Member) -> bool {
    matches!(member.data, Some(Type::Declared(index)) if service.declarations[index].kind == Kind::Bundle)
}

/// Returns whether a missing value of this type is an error.
fn requires_value(service: &Service, of: Option<&Type>) -> bool {
    of.is_some_and(|it| service.requires(it))
}
