//! [`Plan`]: the properties of a message type and its fields that decide their JSON form.
//!
//! prost-reflect finds each property through several tables and clones a shared pointer on the way. Asking it for each value would
//! take most of the time of a conversion.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock, Weak},
};

use foldhash::fast::RandomState;
use jiter::Peek;
use prost::encoding::WireType;
use prost_reflect::{ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::editions::is_implicit;
use crate::{
    encoding::{CBOR_FIELD, CBOR_MESSAGE},
    platform::lock,
};

/// The plans of a type and of the types in it, each made when a message first needs it.
#[derive(Debug)]
pub(super) struct Plans {
    pub(super) root: MessageDescriptor,
    of_root: OnceLock<Arc<Plan>>,
    /// Owns the plans. Fields refer to them weakly, because types can contain themselves.
    by_name: Mutex<HashMap<String, Arc<Plan>>>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) descriptor: MessageDescriptor,
    pub(super) form: Form,
    pub(super) is_cbor: bool,
    /// Fields and extensions, in the order of their numbers.
    pub(super) fields: Vec<Field>,
    pub(super) oneofs: usize,
    by_name: OnceLock<HashMap<String, (usize, bool), RandomState>>,
}

/// JSON form of a message.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Form {
    /// An object with the fields.
    Object,
    Any,
    /// The value of the first field, as for `Int32Value`, `Struct` and `ListValue`.
    Wrapper,
    /// The text of a `Timestamp` or a `Duration`.
    Time,
    /// The text of a `FieldMask`.
    Mask,
    /// The value of the variant that is set.
    Value,
}

/// A field or an extension.
#[derive(Debug)]
pub(super) struct Field {
    name: String,
    pub(super) json_name: String,
    pub(super) number: u32,
    pub(super) kind: Kind,
    /// Wire type of one value.
    pub(super) wire: WireType,
    pub(super) is_list: bool,
    pub(super) is_map: bool,
    pub(super) is_packed: bool,
    /// Whether the field distinguishes its default value from no value.
    pub(super) has_presence: bool,
    pub(super) is_extension: bool,
    /// Position of the field's oneof among those of the message.
    pub(super) oneof: Option<usize>,
    of_kind: OnceLock<Weak<Plan>>,
}

impl Plans {
    pub(super) fn new(root: MessageDescriptor) -> Self {
        Self {
            root,
            of_root: OnceLock::new(),
            by_name: Mutex::default(),
        }
    }

    pub(super) fn root(&self) -> &Plan {
        self.of_root.get_or_init(|| self.of(&self.root))
    }

    /// Returns the plan of a field's values, if they are messages.
    #[inline]
    pub(super) fn within(&self, field: &Field) -> Option<Arc<Plan>> {
        let message = field.kind.as_message()?;
        let plan = field
            .of_kind
            .get_or_init(|| Arc::downgrade(&self.of(message)));
        plan.upgrade()
    }

    /// Returns the plan for the content of an `Any`.
    pub(super) fn of_url(&self, url: &str) -> Result<Arc<Plan>, String> {
        let (_, name) = url
            .rsplit_once('/')
            .ok_or_else(|| format!("the type URL '{url}' contains no '/'"))?;
        let message = self.root.parent_pool().get_message_by_name(name);
        // The command line recognizes this text, and requests the type from the server.
        Ok(self.of(&message.ok_or_else(|| format!("message '{name}' not found"))?))
    }

    fn of(&self, message: &MessageDescriptor) -> Arc<Plan> {
        let mut plans = lock(&self.by_name);
        let plan = plans.entry(message.full_name().to_owned());
        Arc::clone(plan.or_insert_with(|| Arc::new(Plan::new(message))))
    }
}

impl Plan {
    fn new(message: &MessageDescriptor) -> Self {
        let extensions = message
            .extensions()
            .map(|extension| Field::extension(&extension));
        let fields = message.fields().map(|field| Field::declared(&field));
        let mut fields = Vec::from_iter(fields.chain(extensions));
        fields.sort_by_key(|field| field.number);
        Self {
            descriptor: message.clone(),
            form: Form::of(message, &fields),
            is_cbor: is_cbor(message),
            fields,
            oneofs: message.oneofs().len(),
            by_name: OnceLock::new(),
        }
    }

    /// Returns the position of the field with this number.
    #[inline]
    pub(super) fn numbered(&self, number: u32) -> Option<usize> {
        let usual = (number as usize).wrapping_sub(1);
        match self.fields.get(usual) {
            Some(field) if field.number == number => Some(usual),
            _ => self
                .fields
                .binary_search_by_key(&number, |field| field.number)
                .ok(),
        }
    }

    /// Returns the position of the field with this name, and whether that is its name in JSON. Most senders keep the order, so `next` is
    /// tried first.
    #[inline]
    pub(super) fn named(&self, name: &str, next: usize) -> Option<(usize, bool)> {
        if self.fields.get(next).is_some_and(|it| it.json_name == name) {
            return Some((next, true));
        }
        let names = self.by_name.get_or_init(|| {
            let fields = self.fields.iter().enumerate();
            let declared = fields.clone().filter(|(_, field)| !field.is_extension);
            let declared = declared.map(|(at, field)| (field.name.clone(), (at, false)));
            let in_json = fields.map(|(at, field)| (field.json_name.clone(), (at, true)));
            declared.chain(in_json).collect()
        });
        names.get(name).copied()
    }

    /// Returns the field of a `google.protobuf.Value` for the JSON that begins with `first`.
    pub(super) fn variant_for(&self, first: Peek) -> Result<&Field, &'static str> {
        let position = match first {
            Peek::Null => 0,
            Peek::String => 2,
            Peek::True | Peek::False => 3,
            Peek::Object => 4,
            Peek::Array => 5,
            _ => 1,
        };
        self.fields.get(position).ok_or("the schema is invalid")
    }

    /// Returns the key and the value of an entry of a map.
    pub(super) fn pair(&self) -> Result<(&Field, &Field), &'static str> {
        match &self.fields[..] {
            [first, second] if !second.is_list && !second.is_map => Ok((first, second)),
            _ => Err("the schema of a map is invalid"),
        }
    }
}

impl Form {
    fn of(message: &MessageDescriptor, fields: &[Field]) -> Self {
        // A `Value` is no level of its own, so it must contain others only through a message.
        let nests_freely = |field: &Field| field.is_map || field.kind.as_message() == Some(message);
        let name = message.full_name().strip_prefix("google.protobuf.");
        match name.unwrap_or_default() {
            "Any" => Self::Any,
            "Timestamp" | "Duration" => Self::Time,
            "FieldMask" => Self::Mask,
            // The descriptors of a peer may declare these names with other fields.
            _ if fields.is_empty() => Self::Object,
            "Value" if !fields.iter().any(nests_freely) => Self::Value,
            "Struct" | "ListValue" => Self::Wrapper,
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
            | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue"
                if fields[0].kind.as_message().is_none() =>
            {
                Self::Wrapper
            }
            _ => Self::Object,
        }
    }
}

/// Creates a [`Field`] from the methods that both kinds of descriptors have, and from these further values.
macro_rules! field {
    ($of:ident, $($more:tt)*) => {
        Field {
            name: $of.name().to_owned(),
            json_name: $of.json_name().to_owned(),
            number: $of.number(),
            kind: $of.kind(),
            wire: if $of.is_group() { WireType::StartGroup } else { $of.kind().wire_type() },
            is_list: $of.is_list(),
            is_map: $of.is_map(),
            is_packed: $of.is_packed(),
            of_kind: OnceLock::new(),
            $($more)*
        }
    };
}

impl Field {
    #[inline]
    pub(super) fn spelling(&self, is_json_name: bool) -> &str {
        if is_json_name {
            &self.json_name
        } else {
            &self.name
        }
    }

    /// Returns whether the field omits this encoded value, unless it has presence. Negative zero is a value of its own.
    #[inline]
    pub(super) fn is_default(&self, bytes: &[u8]) -> bool {
        match self.wire {
            WireType::LengthDelimited => bytes.is_empty(),
            WireType::Varint => bytes.iter().all(|byte| byte & 0x7f == 0),
            _ => bytes.iter().all(|byte| *byte == 0),
        }
    }

    fn declared(field: &FieldDescriptor) -> Self {
        let oneof = field.containing_oneof();
        field!(
            field,
            has_presence: field.supports_presence() && !is_implicit(field),
            is_extension: false,
            oneof: oneof.and_then(|own| field.parent_message().oneofs().position(|other| other == own)),
        )
    }

    fn extension(extension: &ExtensionDescriptor) -> Self {
        field!(extension, has_presence: extension.supports_presence(), is_extension: true, oneof: None)
    }
}

/// Returns whether this is the message around a value in CBOR.
pub(super) fn is_cbor(message: &MessageDescriptor) -> bool {
    message.name() == CBOR_MESSAGE
        && message.fields().len() == 1
        && message
            .get_field(1)
            .is_some_and(|it| it.name() == CBOR_FIELD && it.kind() == Kind::Bytes && !it.is_list())
}
