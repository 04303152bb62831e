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
}

impl Edit {
    pub(crate) const ALL: [Self; 24] = [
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
    ];

    /// Edits a random place of `new`. Returns `false` and changes nothing if the edit does not suit that place.
    pub(crate) fn apply(self, old: &mut Service, new: &mut Service, random: &mut Random) -> bool {
        let mut edited = (old.clone(), new.clone());
        let is_done = self.edit(&mut edited.0, &mut edited.1, random).is_some();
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
        // An enum needs a variant, and a variant with the number 0.
        let may_go = at < count
            && (!matches!(kind, Kind::Enum | Kind::Error)
                || declaration.members[at].tag != 1 && declaration.compiled().count() > 1);
        match self {
            Self::Append | Self::Insert => {
                require(matches!(self, Self::Append) || at < count)?;
                // A peer that omits a required field fails the call, whatever the comparison says.
                random.append(new, index, 1);
                require(!requires_value(
                    new,
                    new.declarations[index].members.last()?.data.as_ref(),
                ))?;
                if matches!(self, Self::Insert) {
                    new.declarations[index].members[at..].rotate_right(1);
                }
            }
            Self::Remove => {
                require(may_go)?;
                let removed = declaration.members.remove(at);
                new.is_retyped |= requires_value(new, removed.data.as_ref());
            }
            Self::Swap | Self::SwapAlike => {
                let other = random.below(count.max(1));
                require(at != other)?;
                let [one, two] = [at, other].map(|it| &declaration.members[it].data);
                require(
                    matches!(self, Self::Swap)
                        || one.is_some() && one == two && !declaration.is_tagged,
                )?;
                declaration.members.swap(at, other);
            }
            Self::RenameMember => {
                declaration
                    .members
                    .get_mut(at)
                    .filter(|it| !it.is_gated)?
                    .name = random.fresh()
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
                new.is_retyped |= requires_value(new, gated.data.as_ref());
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
                let is_like_empty =
                    |it: &Option<Type>| it.as_ref().is_none_or(|it| is_fields(new, it));
                let has_required =
                    requires_value(new, before.as_ref()) || requires_value(new, after.as_ref());
                new.is_retyped |= !is_like_empty(&before) || !is_like_empty(&after) || has_required;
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
            Self::PointResult => {
                require(new.is_message(&new.result))?;
                new.result = Self::Point.retype(new.result.clone(), new, random)?;
            }
            _ if random.below(4) == 0 => {
                new.result = self.retype(new.result.clone(), new, random)?
            }
            _ => {
                // The rules of protobuf alone apply to a chosen number, and they accept most other types.
                require(
                    !declaration.is_tagged
                        || matches!(self, Self::Widen | Self::Narrow | Self::Point),
                )?;
                let before = declaration.members.get(at)?.data.clone()?;
                require(!is_fields(new, &before))?;
                let after = self.retype(before, new, random)?;
                require(!after.is_container() || !matches!(kind, Kind::Enum | Kind::Error))?;
                new.declarations[index].members[at].data = Some(after);
            }
        }
        Some(())
    }

    fn retype(self, before: Type, new: &mut Service, random: &mut Random) -> Option<Type> {
        let around = |kind, inner, new: &mut Service, random: &mut Random| {
            let members = vec![random.member(1, Some(inner))];
            new.declare(Declaration {
                members,
                is_tagged: false,
                ..random.empty(kind)
            })
        };
        new.is_retyped |= matches!(
            self,
            Self::Retype | Self::RetypeBytes | Self::Contain | Self::Nest | Self::Unwrap
        );
        Some(match (self, before) {
            (Self::Widen | Self::Narrow, Type::Scalar(name)) => {
                let family = [["u16", "u32", "u64"], ["i16", "i32", "i64"]]
                    .into_iter()
                    .find(|it| it.contains(&name))?;
                let at = family.iter().position(|it| *it == name)?;
                let others = if matches!(self, Self::Widen) {
                    &family[at + 1..]
                } else {
                    &family[..at]
                };
                require(!others.is_empty())?;
                Type::Scalar(random.pick(others))
            }
            (Self::Widen | Self::Narrow, Type::Map(key, value)) if random.below(2) == 0 => {
                Type::Map(Box::new(self.retype(*key, new, random)?), value)
            }
            (
                Self::Widen | Self::Narrow | Self::Retype | Self::RetypeBytes,
                Type::Map(key, value),
            ) => Type::Map(key, Box::new(self.retype(*value, new, random)?)),
            (
                Self::Widen | Self::Narrow | Self::Retype | Self::RetypeBytes,
                Type::Within(outer, inner),
            ) => Type::within(outer, self.retype(*inner, new, random)?),
            (Self::RetypeBytes, Type::Scalar(name)) => {
                let family = [
                    "String", "Vec<u8>", "[u8; 2]", "[u8; 3]", "PathBuf", "Uuid", "IpAddr",
                ];
                require(family.contains(&name))?;
                Type::Scalar(random.pick(&family))
            }
            (Self::Retype, Type::Scalar(_)) => random.value(new, 1),
            (Self::Retype, _) => random.value(new, 0),
            (Self::Contain, before) if !before.is_container() => {
                Type::within(random.pick(&["Option", "Vec"]), before)
            }
            (Self::Point, before) if !before.is_container() => {
                match random.pick(&["Box", "Arc", ""]) {
                    "" => around(Kind::Newtype, before, new, random),
                    pointer => Type::within(pointer, before),
                }
            }
            (Self::Nest, before) => around(Kind::Around, before, new, random),
            (Self::Unwrap, Type::Within(_, inner)) => *inner,
            _ => return None,
        })
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn is_fields(service: &Service, of: &Type) -> bool {
    matches!(of, Type::Declared(index) if service.declarations[*index].kind == Kind::Fields)
}

fn is_bundle(service: &Service, member: &Member) -> bool {
    matches!(member.data, Some(Type::Declared(index)) if service.declarations[index].kind == Kind::Bundle)
}

/// Returns whether a missing value of this type is an error.
fn requires_value(service: &Service, of: Option<&Type>) -> bool {
    match of {
        Some(Type::Scalar(name)) => ["IpAddr", "Json<String>"].contains(name),
        Some(Type::Within("Box" | "Arc", inner)) => requires_value(service, Some(inner)),
        Some(Type::Declared(index)) => {
            let declaration = &service.declarations[*index];
            declaration.kind != Kind::Enum
                && declaration
                    .compiled()
                    .any(|it| requires_value(service, it.data.as_ref()))
        }
        _ => false,
    }
}
