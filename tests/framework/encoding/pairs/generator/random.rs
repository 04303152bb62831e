//! Random services, types and members.

use crate::{
    model::{Declaration, Kind, Member, Service, Type},
    seed::Seed,
};

pub(crate) struct Random {
    seed: Seed,
    /// The last identity or name.
    last: usize,
}

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed: Seed::new(seed),
            last: 0,
        }
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.seed.below(end as u64) as usize
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    pub(crate) fn fresh(&mut self) -> usize {
        self.last += 1;
        self.last
    }

    pub(crate) fn service(&mut self) -> Service {
        let mut service = Service {
            declarations: vec![self.empty(Kind::Arguments)],
            result: Type::Scalar("()"),
            error: None,
            items: None,
            has_serde: self.below(4) == 0,
            declares_error: true,
            is_retyped: false,
        };
        for _ in 0..self.pick(&[0, 1, 1, 1, 2, 3]) {
            self.append(&mut service, 0, DEPTH);
        }
        if !service.declarations[0].members.is_empty() && self.below(8) == 0 {
            service.items = Some(self.field(&mut service, 1));
        }
        service.result = self.field(&mut service, DEPTH);
        if self.below(3) == 0 {
            service.error = Some(self.declaration(&mut service, Kind::Error, 1));
        }
        service
    }

    pub(crate) fn empty(&mut self, kind: Kind) -> Declaration {
        Declaration {
            kind,
            name: self.fresh(),
            is_tagged: self.below(6) == 0,
            is_positional: false,
            is_closed: kind == Kind::Enum && self.below(2) == 0,
            is_generic: matches!(kind, Kind::Struct | Kind::Enum) && self.below(8) == 0,
            has_drop: matches!(kind, Kind::Struct | Kind::Enum | Kind::Newtype)
                && self.below(8) == 0,
            members: Vec::new(),
        }
    }

    /// Adds a declaration with one to three members, and returns its index.
    pub(crate) fn declaration(&mut self, service: &mut Service, kind: Kind, depth: usize) -> usize {
        service.declare(self.empty(kind));
        let index = service.declarations.len() - 1;
        let has_data = self.below(2) == 0;
        for _ in 0..=self.below(3) {
            self.append(service, index, depth);
            if kind == Kind::Enum && has_data {
                let data = self.payload(service, depth);
                service.declarations[index]
                    .members
                    .last_mut()
                    .expect("it was appended")
                    .data = data;
            }
        }
        let declaration = &mut service.declarations[index];
        declaration.is_positional =
            !declaration.is_enum() && declaration.members.len() > 1 && self.below(3) == 0;
        if declaration.is_plain() && self.below(4) == 0 {
            // No variant has the number 0.
            declaration.is_tagged = true;
            declaration.members.iter_mut().for_each(|it| it.tag += 1);
        }
        index
    }

    /// Declares an alias or a struct with `inner` as its only member.
    pub(crate) fn around(&mut self, service: &mut Service, kind: Kind, inner: Type) -> Type {
        let members = vec![self.member(1, Some(inner))];
        service.declare(Declaration {
            members,
            is_tagged: false,
            ..self.empty(kind)
        })
    }

    /// Appends a member. An enum without data stays one.
    pub(crate) fn append(&mut self, service: &mut Service, index: usize, depth: usize) {
        let declaration = &service.declarations[index];
        let tag = declaration
            .members
            .iter()
            .map(|it| it.tag)
            .max()
            .map_or(1, |it| it + 1 + self.below(2));
        let data = match declaration.kind {
            _ if declaration.is_plain() => None,
            Kind::Enum | Kind::Error => self.payload(service, depth),
            _ => Some(self.field(service, depth)),
        };
        let member = self.member(tag, data);
        service.declarations[index].members.push(member);
    }

    pub(crate) fn member(&mut self, tag: usize, data: Option<Type>) -> Member {
        let identity = self.fresh();
        Member {
            identity,
            name: identity,
            tag,
            is_gated: false,
            is_local: false,
            is_borrowed: self.below(4) == 0,
            data,
            may_be_missing: false,
            may_be_ignored: false,
            former_names: Vec::new(),
        }
    }

    pub(crate) fn payload(&mut self, service: &mut Service, depth: usize) -> Option<Type> {
        match self.below(3) {
            0 => None,
            1 => Some(self.field(service, depth)),
            _ => Some(Type::Declared(self.declaration(
                service,
                Kind::Fields,
                depth.saturating_sub(1),
            ))),
        }
    }

    pub(crate) fn field(&mut self, service: &mut Service, depth: usize) -> Type {
        match self.below(20) {
            0 => Type::Serde(self.pick(&FOREIGN)),
            _ => self.nested(service, depth, NESTING),
        }
    }

    /// Returns a value inside of at most `levels` containers.
    fn nested(&mut self, service: &mut Service, depth: usize, levels: usize) -> Type {
        if levels == 0 || self.below(5) < 3 {
            return self.value(service, depth);
        }
        let inner = self.nested(service, depth, levels - 1);
        match self.below(18) {
            0..3 => Type::within("Option", inner),
            3 => Type::within("Option", Type::within("Option", inner)),
            4..7 => Type::within("Vec", inner),
            7..11 => Type::Map(self.key(service, depth).into(), inner.into()),
            11 | 12 => {
                let more = (0..self.pick(&[0, 1, 1, 2])).map(|_| self.value(service, 0));
                Type::Tuple(more.chain([inner]).collect())
            }
            13 => Type::Result(inner.into(), self.value(service, depth.min(1)).into()),
            14 => Type::within(self.pick(&RANGES), inner),
            15 => Type::within(self.pick(&["Slice", "Page"]), inner),
            16 => self.around(service, Kind::Alias, inner),
            _ => self.around(service, Kind::Newtype, inner),
        }
    }

    pub(crate) fn key(&mut self, service: &mut Service, depth: usize) -> Type {
        match self.below(if depth == 0 { 5 } else { 9 }) {
            0..4 => Type::Scalar(self.pick(&KEYS)),
            4 => Type::Tuple(vec![
                self.key(service, depth),
                Type::Scalar(self.pick(&KEYS)),
            ]),
            5 => {
                let inner = self.key(service, 0);
                self.around(service, Kind::Newtype, inner)
            }
            6 => Type::Declared(self.declaration(service, Kind::Struct, 0)),
            _ => Type::Declared(self.declaration(service, Kind::Enum, 0)),
        }
    }

    pub(crate) fn value(&mut self, service: &mut Service, depth: usize) -> Type {
        match self.below(if depth == 0 { 1 } else { 4 }) {
            0 | 1 => Type::Scalar(self.pick(&SCALARS)),
            2 => Type::Declared(self.declaration(service, Kind::Struct, depth - 1)),
            _ => Type::Declared(self.declaration(service, Kind::Enum, depth - 1)),
        }
    }
}

/// Levels of declarations below an argument or a result.
const DEPTH: usize = 2;

/// Levels of containers around a value.
const NESTING: usize = 3;

pub(crate) const RANGES: [&str; 4] = ["Range", "RangeInclusive", "RangeFrom", "Bound"];

const FOREIGN: [&str; 4] = ["Note", "Option<Note>", "Vec<Note>", "(Note, u128)"];

const KEYS: [&str; 12] = [
    "String",
    "Arc<str>",
    "u8",
    "u32",
    "i32",
    "u128",
    "NonZero<u32>",
    "bool",
    "Vec<u8>",
    "[u8; 2]",
    "Uuid",
    "Option<u32>",
];

/// Frequent types repeat, so that neighbours often have the same type.
const SCALARS: [&str; 35] = [
    "u32",
    "u32",
    "u32",
    "u32",
    "u64",
    "u64",
    "u16",
    "i16",
    "i32",
    "i32",
    "i64",
    "bool",
    "f32",
    "f64",
    "String",
    "String",
    "String",
    "Vec<u8>",
    "[u8; 2]",
    "[u8; 3]",
    "PathBuf",
    "Uuid",
    "IpAddr",
    "Duration",
    "SystemTime",
    "Json<String>",
    "u128",
    "i128",
    "NonZero<u32>",
    "NonZero<i64>",
    "Arc<str>",
    "Cow<'static, str>",
    "Box<[u8]>",
    "Stock",
    "WideStock",
];
