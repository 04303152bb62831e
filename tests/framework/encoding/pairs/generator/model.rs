//! A service with one method, as the generator sees it.

/// One version of a service.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    /// The first declaration is the list of arguments. Edits only append declarations.
    pub(crate) declarations: Vec<Declaration>,
    /// The items of a stream beside the arguments.
    pub(crate) items: Option<Type>,
    pub(crate) result: Type,
    pub(crate) error: Option<usize>,
    /// Otherwise the method returns a plain status, which the caller converts.
    pub(crate) declares_error: bool,
    /// Whether the trait has the setting `serde` even if no type needs it.
    pub(crate) has_serde: bool,
    /// Whether an edit has changed a type in a way that a peer may refuse.
    pub(crate) is_retyped: bool,
}

/// The parts of a call that are streams of one item, in both versions.
#[derive(Clone, Copy)]
pub(crate) struct Streams {
    pub(crate) request: bool,
    pub(crate) response: bool,
}

impl Service {
    /// Returns the declarations without an error that another has replaced.
    pub(crate) fn used(&self) -> impl Iterator<Item = &Declaration> {
        self.indexes().map(|it| &self.declarations[it])
    }

    /// Returns the indexes of the [`used`](Self::used) declarations.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = usize> {
        (0..self.declarations.len())
            .filter(|at| self.declarations[*at].kind != Kind::Error || self.error == Some(*at))
    }

    /// Returns the type of the argument of a method that has only one, without an attribute.
    pub(crate) fn only_argument(&self) -> Option<&Type> {
        match &self.declarations[0] {
            Declaration {
                is_tagged: false,
                members,
                ..
            } if members.len() == 1 && !members[0].allows_difference() => members[0].data.as_ref(),
            _ => None,
        }
    }

    /// Returns whether the type is a message of its own as an argument or a result, and not a field of one.
    pub(crate) fn is_message(&self, of: &Type) -> bool {
        match self.resolve(of) {
            Type::Declared(index) => match self.declarations[*index].kind {
                Kind::Struct | Kind::Around | Kind::Bundle => true,
                Kind::Enum => !self.declarations[*index].is_plain(),
                _ => false,
            },
            Type::Within("Box", inner) => self.is_message(inner),
            other => matches!(other, Type::Within("Page", _)) || other.is_prost(),
        }
    }

    /// Returns the type behind any aliases.
    pub(crate) fn resolve<'a>(&'a self, of: &'a Type) -> &'a Type {
        let inner = self
            .declared(of, Kind::Alias)
            .and_then(|it| it.types().next());
        inner.map_or(of, |it| self.resolve(it))
    }

    /// Returns whether a field of this type is `optional`, `repeated` or a `map`.
    pub(crate) fn has_label(&self, of: &Type) -> bool {
        match self.resolve(of) {
            Type::Map(..) | Type::Within("Option" | "Vec" | "Slice", _) => true,
            other => self
                .declared(other, Kind::Newtype)
                .is_some_and(|it| it.types().any(|it| self.has_label(it))),
        }
    }

    /// Returns the declaration of a type, if it has this kind.
    pub(crate) fn declared(&self, of: &Type, kind: Kind) -> Option<&Declaration> {
        match of {
            Type::Declared(index) => Some(&self.declarations[*index]).filter(|it| it.kind == kind),
            _ => None,
        }
    }

    /// Returns a type and all types that it contains.
    fn reachable<'a>(&'a self, of: &'a Type) -> Vec<&'a Type> {
        let parts = match of {
            Type::Scalar(_) | Type::Serde(_) => vec![],
            Type::Declared(index) => self.declarations[*index].types().collect(),
            Type::Within(_, inner) => vec![&**inner],
            Type::Map(one, other) | Type::Result(one, other) => vec![&**one, other],
            Type::Tuple(parts) => parts.iter().collect(),
        };
        parts
            .into_iter()
            .flat_map(|it| self.reachable(it))
            .chain([of])
            .collect()
    }

    fn types(&self) -> impl Iterator<Item = &Type> {
        let members = self.declarations.iter().flat_map(Declaration::types);
        let roots = members.chain(&self.items).chain([&self.result]);
        roots.flat_map(|it| self.reachable(it))
    }

    /// Returns whether each `RangeInclusive` has ends with `Clone`, which the library requires and generated types lack.
    pub(crate) fn is_supported(&self) -> bool {
        self.types().all(|it| match it {
            Type::Within("RangeInclusive", end) => {
                matches!(**end, Type::Scalar(name) if name != "Json<String>")
            }
            _ => true,
        })
    }

    /// Returns whether the key of a map contains this declaration.
    pub(crate) fn is_in_key(&self, index: usize) -> bool {
        self.types().any(|it| match it {
            Type::Map(key, _) => self.reachable(key).contains(&&Type::Declared(index)),
            _ => false,
        })
    }

    /// Returns whether this type has no empty value that peers recognise.
    pub(crate) fn requires(&self, of: &Type) -> bool {
        match of {
            Type::Scalar(name) => {
                ["IpAddr", "Json<String>"].contains(name) || name.starts_with("NonZero")
            }
            Type::Serde(name) => !name.starts_with("Option"),
            Type::Result(..) | Type::Within("Bound", _) => true,
            Type::Within("Box" | "Arc" | "Range" | "RangeInclusive" | "RangeFrom", inner) => {
                self.requires(inner)
            }
            Type::Within(..) | Type::Map(..) => false,
            Type::Tuple(parts) => parts.iter().any(|it| self.requires(it)),
            Type::Declared(index) => match &self.declarations[*index] {
                it if it.kind == Kind::Enum => it.is_closed && !it.has_zero(),
                it => it.types().any(|it| self.requires(it)),
            },
        }
    }

    /// Returns whether a field of this type is an `Option`.
    pub(crate) fn is_option(&self, of: &Type) -> bool {
        match self.resolve(of) {
            Type::Serde(name) => name.starts_with("Option"),
            other => matches!(other, Type::Within("Option", _)),
        }
    }

    /// Returns whether a receiver accepts a message from a sender that lacks this field.
    pub(crate) fn may_miss(&self, field: &Member) -> bool {
        let is_optional = |of| self.is_option(of) || field.may_be_missing && !self.requires(of);
        field.data.iter().all(is_optional)
    }

    pub(crate) fn has_prost(&self) -> bool {
        self.types().any(Type::is_prost)
    }

    /// Returns the fields and arguments that are sent.
    pub(crate) fn fields(&self) -> impl Iterator<Item = &Member> {
        let records = self.used().filter(|it| !it.is_enum());
        records.flat_map(Declaration::numbered).map(|it| it.1)
    }

    /// Returns whether the only argument is the whole request.
    pub(crate) fn takes_message(&self) -> bool {
        self.items.is_none() && self.only_argument().is_some_and(|it| self.is_message(it))
    }

    pub(crate) fn declare(&mut self, declaration: Declaration) -> Type {
        self.declarations.push(declaration);
        Type::Declared(self.declarations.len() - 1)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Declaration {
    pub(crate) kind: Kind,
    pub(crate) name: usize,
    /// Whether each member states its number.
    pub(crate) is_tagged: bool,
    /// Whether the fields have no names.
    pub(crate) is_positional: bool,
    /// Whether an enum lacks an `#[unknown]` variant.
    pub(crate) is_closed: bool,
    /// Whether the type of the first member is a parameter.
    pub(crate) is_generic: bool,
    pub(crate) has_drop: bool,
    pub(crate) members: Vec<Member>,
}

impl Declaration {
    pub(crate) fn compiled(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|it| !it.is_gated)
    }

    pub(crate) fn types(&self) -> impl Iterator<Item = &Type> {
        self.compiled().flat_map(|it| &it.data)
    }

    /// Returns whether an enum without data has the number 0, which is the tag 1 here.
    pub(crate) fn has_zero(&self) -> bool {
        self.is_plain() && self.numbered().iter().any(|it| it.0 == 1)
    }

    pub(crate) fn is_enum(&self) -> bool {
        matches!(self.kind, Kind::Enum | Kind::Error)
    }

    /// Returns the members that are sent, with their numbers.
    pub(crate) fn numbered(&self) -> Vec<(usize, &Member)> {
        let number = |(at, member): (usize, _)| {
            let member: &Member = member;
            (if self.is_tagged { member.tag } else { at + 1 }, member)
        };
        self.compiled()
            .enumerate()
            .map(number)
            .filter(|it| !it.1.is_local)
            .collect()
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.kind == Kind::Enum && self.compiled().all(|it| it.data.is_none())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Arguments,
    Struct,
    Enum,
    Error,
    /// The fields of a variant.
    Fields,
    /// A struct around one value without a name.
    Newtype,
    Alias,
    /// A struct that an edit has put around a value, which is its first field.
    Around,
    /// A struct that an edit has made of the arguments.
    Bundle,
}

/// A field, an argument or a variant.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    /// Stays the same through all edits: members with the same identity mean the same.
    pub(crate) identity: usize,
    pub(crate) name: usize,
    pub(crate) tag: usize,
    /// Whether `#[cfg]` removes the member.
    pub(crate) is_gated: bool,
    /// Whether a field has `#[not_sent]`.
    pub(crate) is_local: bool,
    /// Whether an argument is a reference.
    pub(crate) is_borrowed: bool,
    /// `None` for a variant without data.
    pub(crate) data: Option<Type>,
    /// Whether a field has `#[empty_if_missing]`.
    pub(crate) may_be_missing: bool,
    /// Whether a field has `#[ignorable]`.
    pub(crate) may_be_ignored: bool,
    /// The names in `#[renamed_from(..)]`.
    pub(crate) former_names: Vec<usize>,
}

impl Member {
    fn allows_difference(&self) -> bool {
        self.may_be_missing || self.may_be_ignored || !self.former_names.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Type {
    Scalar(&'static str),
    Declared(usize),
    /// A type that is sent as CBOR. It is never inside of a container.
    Serde(&'static str),
    /// A type with one parameter. `Slice` stands for `Box<[T]>`.
    Within(&'static str, Box<Self>),
    Map(Box<Self>, Box<Self>),
    Result(Box<Self>, Box<Self>),
    Tuple(Vec<Self>),
}

impl Type {
    pub(crate) fn within(outer: &'static str, inner: Self) -> Self {
        Self::Within(outer, Box::new(inner))
    }

    /// Returns whether the type is a message around a type of prost.
    pub(crate) fn is_prost(&self) -> bool {
        matches!(self, Self::Scalar(name) if name.ends_with("Stock"))
    }

    /// Returns whether the type can be sent only through serde.
    pub(crate) fn is_foreign(&self) -> bool {
        matches!(self, Self::Serde(name) if name.contains("Note"))
    }

    /// Returns whether a stream can have items of this type, which takes no attribute there.
    pub(crate) fn is_item(&self) -> bool {
        !matches!(self, Self::Serde(_)) || self.is_foreign()
    }
}
