//! [`Plan`]: the properties of a message type and its fields that decide their JSON form.
//!
//! prost-reflect finds each property through several tables and clones a shared pointer on the way. Asking it for each value would
//! take most of the time of a conversion.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock, Weak},
};

use foldhash::fast::RandomState;
use prost::encoding::WireType;
use prost_reflect::{ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::{cbor::is_cbor, dynamic::Dynamic, editions::is_implicit};
use crate::platform::lock;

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
    by_name: OnceLock<HashMap<String, usize, RandomState>>,
}

/// JSON form of a message.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Form {
    /// An object with the fields.
    Object,
    Any,
    /// The value of the first field.
    Wrapper,
    /// The text of a `Timestamp` or a `Duration`.
    Time,
    /// The text of a `FieldMask`.
    Mask,
    Dynamic(Dynamic),
}

/// A field or an extension.
#[derive(Debug)]
pub(super) struct Field {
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

    /// Returns the position of the field with this name in JSON, or else in the schema. Most senders keep the order, so `next` is tried first.
    #[inline]
    pub(super) fn named(&self, name: &str, next: usize) -> Option<usize> {
        if self
            .fields
            .get(next)
            .is_some_and(|field| field.json_name == name)
        {
            return Some(next);
        }
        let names = self.by_name.get_or_init(|| {
            let declared = self.descriptor.fields();
            let declared = declared.filter_map(|field| {
                Some((field.name().to_owned(), self.numbered(field.number())?))
            });
            let in_json = self.fields.iter().map(|field| field.json_name.clone());
            declared.chain(in_json.zip(0..)).collect()
        });
        names.get(name).copied()
    }

    /// Returns the key and the value of an entry of a map.
    pub(super) fn pair(&self) -> Result<(&Field, &Field), &'static str> {
        match &self.fields[..] {
            [first, second] => Ok((first, second)),
            _ => Err("the schema of a map is invalid"),
        }
    }
}

impl Form {
    fn of(message: &MessageDescriptor, fields: &[Field]) -> Self {
        let name = message.full_name().strip_prefix("google.protobuf.");
        match name.unwrap_or_default() {
            "Any" => Self::Any,
            "Timestamp" | "Duration" => Self::Time,
            "FieldMask" => Self::Mask,
            // The descriptors of a peer may declare these names with other fields.
            _ if fields.is_empty() => Self::Object,
            "Value" => Self::Dynamic(Dynamic::Value),
            "Struct" => Self::Dynamic(Dynamic::Struct),
            "ListValue" => Self::Dynamic(Dynamic::List),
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
