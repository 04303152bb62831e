//! The edits that replace a type.

use crate::{
    edit::{Edit, require},
    model::{Kind, Service, Type},
    random::{RANGES, Random},
};

impl Edit {
    /// Returns whether peers must accept the type that this edit puts in the place of another.
    pub(crate) fn is_compatible(self) -> bool {
        matches!(
            self,
            Self::Widen
                | Self::Narrow
                | Self::Point
                | Self::Respell
                | Self::Alias
                | Self::Evolve
                | Self::EvolveProst
        )
    }

    /// Replaces a type or a random part of it.
    pub(crate) fn retype(
        self,
        mut of: Type,
        new: &mut Service,
        random: &mut Random,
    ) -> Option<Type> {
        let is_first = random.below(2) == 0;
        let keeps_order =
            self.is_compatible() || matches!(self, Self::RetypeNumber | Self::RetypeBytes);
        let part = match &mut of {
            _ if random.below(3) == 0 => return self.replace(of, new, random),
            Type::Map(key, _) if is_first && keeps_order => &mut **key,
            Type::Result(value, _) if is_first => value,
            // A list of `u8` is sent as bytes, unlike a list of any type that could replace `u8`.
            Type::Within(_, last) if **last == Type::Scalar("u8") => return None,
            Type::Within(_, last) | Type::Map(_, last) | Type::Result(_, last) => last,
            Type::Tuple(parts) => {
                let at = random.below(parts.len());
                &mut parts[at]
            }
            _ => return self.replace(of, new, random),
        };
        *part = self.retype(part.clone(), new, random)?;
        Some(of)
    }

    /// Replaces a whole type.
    pub(crate) fn replace(
        self,
        before: Type,
        new: &mut Service,
        random: &mut Random,
    ) -> Option<Type> {
        new.is_retyped |= !self.is_compatible();
        Some(match (self, before) {
            (Self::Evolve | Self::RenameSerde, Type::Serde(name)) => {
                Type::Serde(self.relative(name, random)?)
            }
            (Self::Retype, Type::Scalar(_) | Type::Serde(_)) => random.value(new, 1),
            (Self::Retype, _) => random.value(new, 0),
            (Self::Nest, before) => random.around(new, Kind::Around, before),
            // A serde type is never inside of a container.
            (_, Type::Serde(_)) => return None,
            (Self::Contain, before) => Type::within(random.pick(&["Option", "Vec"]), before),
            (Self::Point, before) => {
                let pointer = random.pick(&["Box", "Arc", ""]);
                // As in the releases, a container is a message of its own behind a pointer, and in a newtype that names it by an alias.
                new.is_retyped |= new.has_label(&before)
                    && (!pointer.is_empty() || new.declared(&before, Kind::Alias).is_some());
                match pointer {
                    "" => random.around(new, Kind::Newtype, before),
                    pointer => Type::within(pointer, before),
                }
            }
            (Self::Alias, before) => random.around(new, Kind::Alias, before),
            (Self::Unwrap, Type::Within("Option" | "Vec" | "Slice" | "Box" | "Arc", inner)) => {
                *inner
            }
            (Self::RetypeKey, Type::Map(_, value)) => Type::Map(random.key(new, 0).into(), value),
            (Self::RetypeForm, Type::Result(value, error)) => match random.below(2) {
                0 => Type::Within("Option", value),
                _ => Type::Tuple(vec![*value, *error]),
            },
            (Self::RetypeForm, Type::Map(key, value)) => {
                Type::within("Vec", Type::Tuple(vec![*key, *value]))
            }
            (Self::RetypeForm, Type::Tuple(mut parts)) => {
                Type::within(random.pick(&RANGES), parts.remove(0))
            }
            (Self::Resize, Type::Tuple(mut parts)) => {
                let at = random.below(parts.len());
                if parts.len() > 1 + random.below(2) {
                    parts.remove(at);
                } else {
                    parts.insert(at, random.value(new, 0));
                }
                Type::Tuple(parts)
            }
            (_, Type::Scalar(name)) => Type::Scalar(self.relative(name, random)?),
            (_, Type::Within(outer, inner)) => Type::Within(self.relative(outer, random)?, inner),
            _ => return None,
        })
    }

    /// Returns another type of the family in which this edit moves.
    fn relative(self, name: &str, random: &mut Random) -> Option<&'static str> {
        let families: &[&[&str]] = match self {
            Self::Widen if name == "u8" => &[&["u8", "u16", "u64"]],
            Self::Widen | Self::Narrow => &[
                &["u16", "u32", "u64"],
                &["i16", "i32", "i64"],
                &["NonZero<u32>", "NonZero<u64>"],
            ],
            Self::RetypeNumber => &[&[
                "u32",
                "u64",
                "i64",
                "u128",
                "i128",
                "NonZero<u32>",
                "NonZero<i64>",
                "NonZero<u128>",
            ]],
            Self::RetypeBytes => &[&[
                "String",
                "Arc<str>",
                "Vec<u8>",
                "Box<[u8]>",
                "[u8; 2]",
                "[u8; 3]",
                "PathBuf",
                "Uuid",
                "IpAddr",
                "u128",
            ]],
            Self::RetypeForm => &[&RANGES],
            Self::Respell => &[
                &["String", "Arc<str>", "Cow<'static, str>"],
                &["Vec<u8>", "Box<[u8]>", "Cow<'static, [u8]>"],
                &["Vec", "Slice"],
            ],
            Self::Evolve => &[&["Note", "NextNote"], &["Vec<Note>", "Vec<NextNote>"]],
            Self::RenameSerde => &[&["Note", "RenamedNote"]],
            Self::EvolveProst => &[&["Stock", "NextStock"]],
            Self::RetypeProst => &[&["Stock", "WideStock", "SignedStock"]],
            _ => return None,
        };
        let family = families.iter().find(|it| it.contains(&name))?;
        let at = family.iter().position(|it| *it == name)?;
        let (before, after) = (&family[..at], &family[at + 1..]);
        let others = match self {
            Self::Widen => after,
            Self::Narrow => before,
            _ => &[before, after].concat(),
        };
        require(!others.is_empty())?;
        Some(random.pick(others))
    }
}
