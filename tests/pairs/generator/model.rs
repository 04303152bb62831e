//! A service with one method, as the generator sees it.

/// One version of a service.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    /// The first declaration is the list of arguments. Edits only append declarations.
    pub(crate) declarations: Vec<Declaration>,
    pub(crate) result: Type,
    pub(crate) error: Option<usize>,
    /// Otherwise the method returns a plain status, which the caller converts.
    pub(crate) declares_error: bool,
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
        let all = self.declarations.iter().enumerate();
        all.filter_map(|(at, it)| (it.kind != Kind::Error || self.error == Some(at)).then_some(it))
    }

    /// Returns the type of the argument of a method that has only one, without a tag.
    pub(crate) fn only_argument(&self) -> Option<&Type> {
        match &self.declarations[0] {
            Declaration {
                is_tagged: false,
                members,
                ..
            } if members.len() == 1 => members[0].data.as_ref(),
            _ => None,
        }
    }

    /// Returns whether the type is a message of its own as an argument or a result, and not a field of one.
    pub(crate) fn is_message(&self, of: &Type) -> bool {
        matches!(of, Type::Declared(index) if match self.declarations[*index].kind {
            Kind::Struct | Kind::Around | Kind::Bundle => true,
            Kind::Enum => !self.declarations[*index].is_plain(),
            _ => false,
        })
    }

    /// Returns whether the only argument is the whole request.
    pub(crate) fn takes_message(&self) -> bool {
        self.only_argument().is_some_and(|it| self.is_message(it))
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
    pub(crate) members: Vec<Member>,
}

impl Declaration {
    pub(crate) fn compiled(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|it| !it.is_gated)
    }

    /// Returns the compiled members with their numbers.
    pub(crate) fn numbered(&self) -> Vec<(usize, &Member)> {
        let number = |(at, member): (usize, _)| {
            let member: &Member = member;
            (if self.is_tagged { member.tag } else { at + 1 }, member)
        };
        self.compiled().enumerate().map(number).collect()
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
    /// The named fields of a variant.
    Fields,
    /// A struct around one value without a name.
    Newtype,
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
    /// `None` for a variant without data.
    pub(crate) data: Option<Type>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Type {
    Scalar(&'static str),
    Declared(usize),
    /// `Option`, `Vec`, `Box` or `Arc`.
    Within(&'static str, Box<Self>),
    Map(Box<Self>, Box<Self>),
}

impl Type {
    pub(crate) fn within(outer: &'static str, inner: Self) -> Self {
        Self::Within(outer, Box::new(inner))
    }

    /// Returns whether a stream can have items of this type.
    pub(crate) fn is_item(&self) -> bool {
        matches!(
            self,
            Self::Declared(_)
                | Self::Scalar("u32" | "u64" | "i32" | "i64" | "f64" | "String" | "Vec<u8>")
        )
    }

    pub(crate) fn is_container(&self) -> bool {
        matches!(self, Self::Within("Option" | "Vec", _) | Self::Map(..))
    }
}
