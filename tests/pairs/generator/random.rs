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
            declares_error: true,
            is_retyped: false,
        };
        for _ in 0..self.pick(&[0, 1, 1, 1, 2, 3]) {
            self.append(&mut service, 0, DEPTH);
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
        index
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
            data,
        }
    }

    pub(crate) fn payload(&mut self, service: &mut Service, depth: usize) -> Option<Type> {
        match self.below(3) {
            0 => None,
            1 => Some(self.value(service, depth)),
            _ => Some(Type::Declared(self.declaration(
                service,
                Kind::Fields,
                depth.saturating_sub(1),
            ))),
        }
    }

    pub(crate) fn field(&mut self, service: &mut Service, depth: usize) -> Type {
        let value = self.value(service, depth);
        match self.below(14) {
            0 | 1 => Type::within("Option", value),
            2 | 3 => Type::within("Vec", value),
            4 => Type::within(self.pick(&["Option", "Vec"]), Type::within("Vec", value)),
            5 => Type::Map(
                Box::new(Type::Scalar(self.pick(&["String", "u32", "i32"]))),
                Box::new(value),
            ),
            _ => value,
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

/// Frequent types repeat, so that neighbours often have the same type.
const SCALARS: [&str; 26] = [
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
];
