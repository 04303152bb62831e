//! Visits the messages within a type of prost, and describes each of them once.

use std::{
    any::TypeId,
    collections::{HashMap, VecDeque},
    fmt::Debug,
    hash::Hash,
    iter,
    panic::catch_unwind,
    sync::OnceLock,
};

use prost_types::{
    DescriptorProto, FieldDescriptorProto, MessageOptions, field_descriptor_proto::Label,
};

use super::{
    numbers,
    place::{Count, Decode, Field, Place},
};
use crate::platform::Registry;

/// Returns the messages of a type with their full names, which no other type uses. The type itself comes first.
pub(crate) type Derive = fn() -> &'static [(String, DescriptorProto)];

/// The [`Derive`] of `T`. The result is empty if `T` does not behave like generated code.
pub(crate) fn descriptors<T>() -> &'static [(String, DescriptorProto)]
where
    T: prost::Message + Default + Debug + 'static,
{
    remembered(TypeId::of::<T>(), |bytes| Ok(Box::new(T::decode(bytes)?)))
}

fn remembered(id: TypeId, decode: Decode) -> &'static [(String, DescriptorProto)] {
    static ALL: Registry<TypeId, OnceLock<Vec<(String, DescriptorProto)>>> = Registry::new();
    ALL.of(id).get_or_init(|| {
        // A handwritten message that is only sent may have no decoder.
        let nodes = catch_unwind(|| visit(decode)).unwrap_or_default();
        describe(&nodes, &format!("{id:?}"))
    })
}

/// The properties of a message that do not depend on the messages within it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Shape {
    name: String,
    fields: Vec<Field>,
}

/// A place at which a message occurs.
struct Node {
    shape: Shape,
    /// The enclosing node.
    parent: Option<usize>,
    is_map_entry: bool,
    /// The node of each field that holds a known message.
    inner: Vec<Option<usize>>,
}

/// Returns the nodes, beginning with the outermost one.
///
/// Two modules can have types with the same shape and different contents, so each place is visited. Only a shape within itself is
/// taken for a recursive type.
fn visit(decode: Decode) -> Vec<Node> {
    let (mut nodes, mut high_numbers) = (Vec::<Node>::new(), HashMap::new());
    let mut open = VecDeque::from([(Place::outermost(decode), None::<(usize, usize)>)]);
    while let Some((place, holder)) = open.pop_front() {
        let Some(shape) = shape(&place, &mut high_numbers) else {
            continue;
        };
        let parent = holder.map(|it| it.0);
        let is_map_entry =
            holder.is_some_and(|(node, at)| nodes[node].shape.fields[at].count == Count::Map);
        // The shape of a message without a name says too little about its type.
        let is_same = |it: &usize| !shape.name.is_empty() && nodes[*it].shape == shape;
        let known = if nodes.len() < MAX_PLACES {
            iter::successors(parent, |it| nodes[*it].parent).find(is_same)
        } else {
            (0..nodes.len()).find(is_same)
        };
        let index = known.unwrap_or(nodes.len());
        if let Some((node, at)) = holder {
            nodes[node].inner[at] = Some(index);
        }
        if known.is_none() {
            let fields = shape
                .fields
                .iter()
                .enumerate()
                .filter(|_| index < MAX_NODES);
            open.extend(fields.filter_map(|(at, it)| Some((place.enter(it)?, Some((index, at))))));
            nodes.push(Node {
                inner: vec![None; shape.fields.len()],
                shape,
                parent,
                is_map_entry,
            });
        }
    }
    nodes
}

/// Searches the high numbers only at the first place of each type, because that takes most of the time.
fn shape(place: &Place, high_numbers: &mut HashMap<Shape, Vec<u32>>) -> Option<Shape> {
    let mut numbers = numbers::low(place)?;
    let describe = |numbers: &[u32]| Shape {
        name: (numbers.first().and_then(|it| place.names(*it))).map_or_else(String::new, |it| it.0),
        fields: place.fields(numbers),
    };
    let low = describe(&numbers);
    let high = match high_numbers.get(&low) {
        Some(known) if !numbers.is_empty() => numbers::among(place, known),
        _ => {
            let mut high = numbers::high(place);
            numbers::complete(place, &numbers, &mut high);
            high
        }
    };
    high_numbers
        .entry(low.clone())
        .or_insert_with(|| high.clone());
    if high.is_empty() {
        return Some(low);
    }
    numbers.extend(high);
    Some(describe(&numbers))
}

/// Returns one descriptor for all nodes that no sequence of fields tells apart. This is Moore's minimization of an automaton.
fn describe(nodes: &[Node], scope: &str) -> Vec<(String, DescriptorProto)> {
    let mut classes = classify(nodes.iter().map(|it| (&it.shape, it.is_map_entry)));
    loop {
        let inner =
            |node: &Node| Vec::from_iter(node.inner.iter().map(|it| it.map(|it| classes[it])));
        let refined = classify(classes.iter().zip(nodes.iter().map(inner)));
        if refined == classes {
            break;
        }
        classes = refined;
    }
    let full_name = |node: usize| format!("{scope}.{}", classes[node]);
    let first = nodes.iter().enumerate().filter(|it| classes[it.0] == it.0);
    let described = first.map(|(index, node)| {
        let fields = node.shape.fields.iter().zip(&node.inner);
        let fields = fields.filter(|(field, inner)| {
            field.count != Count::Map || inner.is_some_and(|it| nodes[it].shape.fields.len() == 2)
        });
        let fields = fields.map(|(field, inner)| FieldDescriptorProto {
            name: Some(field.name.clone()),
            number: Some(field.number.cast_signed()),
            label: (field.count != Count::One).then_some(Label::Repeated.into()),
            r#type: Some(field.proto.into()),
            type_name: inner.map(full_name),
            ..FieldDescriptorProto::default()
        });
        let message = DescriptorProto {
            name: Some(node.shape.name.clone()),
            field: fields.collect(),
            options: node.is_map_entry.then(|| MessageOptions {
                map_entry: Some(true),
                ..MessageOptions::default()
            }),
            ..DescriptorProto::default()
        };
        (full_name(index), message)
    });
    described.collect()
}

/// Returns the index of the first equal key for each key.
fn classify<K: Eq + Hash>(keys: impl Iterator<Item = K>) -> Vec<usize> {
    let mut first = HashMap::new();
    keys.enumerate()
        .map(|(index, key)| *first.entry(key).or_insert(index))
        .collect()
}

/// Number of nodes after which all messages with the same shape count as one type. Shared types can have exponentially many places.
const MAX_PLACES: usize = 256;

/// Number of nodes after which further messages stay unknown. No outline has room for so many.
const MAX_NODES: usize = 2048;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use prost::{
        DecodeError,
        bytes::{Buf, BufMut},
        encoding::{DecodeContext, WireType, bytes},
    };

    use super::*;
    use crate::encoding::outline::type_name;

    /// Returns a line for each message, in which messages are named by their lines.
    fn lines<T: prost::Message + Default + Debug + 'static>() -> Vec<String> {
        let all = descriptors::<T>();
        let field = |field: &FieldDescriptorProto| {
            let of = match all.iter().position(|it| it.0 == field.type_name()) {
                Some(line) => format!("#{line}"),
                None => type_name(field.r#type()).to_owned(),
            };
            let many = if field.label() == Label::Repeated {
                "*"
            } else {
                ""
            };
            format!("{}: {of}{many} = {}", field.name(), field.number())
        };
        let line = |(_, message): &(_, DescriptorProto)| {
            let name = message
                .options
                .as_ref()
                .map_or_else(|| message.name(), |_| "entry");
            format!(
                "{name} {}",
                Vec::from_iter(message.field.iter().map(field)).join(", ")
            )
        };
        all.iter().map(line).collect()
    }

    #[test]
    fn each_scalar_is_found_with_each_label() {
        macro_rules! check {
            ($($proto:ident $rust:ty),*) => {$({
                #[derive(prost::Message)]
                struct All {
                    #[prost($proto, tag = "1")]
                    r#type: $rust,
                    #[prost($proto, optional, tag = "2")]
                    maybe: Option<$rust>,
                    #[prost($proto, required, tag = "3")]
                    always: $rust,
                    #[prost($proto, repeated, tag = "4")]
                    many: Vec<$rust>,
                }
                let of = stringify!($proto);
                let line = format!("All type: {of} = 1, maybe: {of} = 2, always: {of} = 3, many: {of}* = 4");
                assert_eq!(lines::<All>(), [line]);
            })*};
        }
        check!(
            bool bool, int32 i32, int64 i64, uint32 u32, uint64 u64, sint32 i32, sint64 i64, fixed32 u32, fixed64 u64,
            sfixed32 i32, sfixed64 i64, float f32, double f64, string String, bytes Vec<u8>
        );
    }

    #[test]
    fn maps_oneofs_groups_and_recursive_messages_are_followed() {
        #[derive(PartialEq, prost::Message)]
        struct Tree {
            #[prost(btree_map = "sint32, message", tag = "1")]
            children: BTreeMap<i32, Self>,
            #[prost(oneof = "Kind", tags = "2, 3")]
            kind: Option<Kind>,
            #[prost(group, optional, tag = "4")]
            leaf: Option<Leaf>,
            #[prost(message, repeated, tag = "5")]
            leaves: Vec<Leaf>,
            #[prost(message, optional, tag = "6")]
            wrapped: Option<u64>,
        }
        #[derive(PartialEq, prost::Oneof)]
        enum Kind {
            #[prost(enumeration = "prost_types::Syntax", tag = "2")]
            PlainSyntax(i32),
            #[prost(message, tag = "3")]
            Leaf(Leaf),
        }
        #[derive(PartialEq, prost::Message)]
        struct Leaf {
            #[prost(bool, tag = "1", default = "true")]
            is_green: bool,
        }
        assert_eq!(
            lines::<Tree>(),
            [
                "Tree children: #1* = 1, PlainSyntax: int32 = 2, Leaf: #2 = 3, leaf: #2 = 4, leaves: #2* = 5, wrapped: #3 = 6",
                "entry : sint32 = 1, : #0 = 2",
                "Leaf is_green: bool = 1",
                " : uint64 = 1",
            ]
        );
    }

    #[test]
    fn types_that_differ_only_in_their_depths_stay_apart() {
        macro_rules! version {
            ($name:ident $proto:ident $rust:ty) => {
                mod $name {
                    #[derive(prost::Message)]
                    pub(super) struct Outer {
                        #[prost(message, optional, tag = "1")]
                        inner: Option<Inner>,
                    }
                    #[derive(prost::Message)]
                    struct Inner {
                        #[prost($proto, tag = "1")]
                        size: $rust,
                    }
                }
            };
        }
        version!(v1 uint32 u32);
        version!(v2 uint64 u64);
        #[derive(prost::Message)]
        struct Both {
            #[prost(message, optional, tag = "1")]
            old: Option<v1::Outer>,
            #[prost(message, optional, tag = "2")]
            new: Option<v2::Outer>,
        }
        let expected = [
            "Outer inner: #3 = 1",
            "Outer inner: #4 = 1",
            "Inner size: uint32 = 1",
            "Inner size: uint64 = 1",
        ];
        assert_eq!(lines::<Both>()[1..], expected);
    }

    #[test]
    fn high_numbers_are_found() {
        #[derive(prost::Message)]
        struct Sparse {
            #[prost(bool, tag = "12345")]
            a: bool,
            #[prost(bool, tag = "50001")]
            b: bool,
            #[prost(bool, tag = "50987")]
            c: bool,
            #[prost(bool, tag = "536870911")]
            d: bool,
        }
        let line = "Sparse a: bool = 12345, b: bool = 50001, c: bool = 50987, d: bool = 536870911";
        assert_eq!(lines::<Sparse>(), [line]);
    }

    #[test]
    fn the_types_of_descriptors_are_described() {
        let lines = lines::<prost_types::FileDescriptorSet>();
        let descriptors = lines.iter().filter(|it| it.starts_with("DescriptorProto "));
        assert_eq!(descriptors.count(), 1, "{lines:#?}");
    }

    #[test]
    fn a_handwritten_message_that_keeps_all_fields_is_unknown() {
        #[derive(Debug, Default)]
        struct Raw(Vec<u8>);

        impl prost::Message for Raw {
            fn encode_raw(&self, out: &mut impl BufMut) {
                out.put_slice(&self.0);
            }

            fn merge_field(
                &mut self,
                _: u32,
                wire: WireType,
                input: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                bytes::merge(wire, &mut self.0, input, context)
            }

            fn encoded_len(&self) -> usize {
                self.0.len()
            }

            fn clear(&mut self) {
                self.0.clear();
            }
        }
        assert!(descriptors::<Raw>().is_empty());
    }
}
