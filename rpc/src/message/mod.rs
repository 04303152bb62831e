//! The [`Message`] trait: types that can be an argument or a result of a call.
//!
//! A struct or an enum becomes a message with [`#[message]`](macro@crate::message). Types that prost generated are messages already, and so
//! are prost's own scalars: `String`, `Bytes`, `Vec<u8>`, `bool`, numbers and `()`. A single argument, a result and the item of a
//! stream can also have any type of a field, such as `Vec<Machine>` or `Option<Machine>`.
//!
//! For a method that takes or returns a value without a message, the schema contains a message that belongs to the method. Its only field
//! has the name of the argument, or `value`. The encoding of a scalar equals that of protobuf's wrapper type. Further arguments can
//! therefore be added later. Between peers with the same schema, `Bytes` and `Vec<u8>` that are a whole message are sent as they are.
//! Prefer `Bytes` for such large payloads, which are then not copied.
//!
//! ```
//! use std::{collections::HashMap, time::Duration};
//!
//! use blixard_rpc::message;
//!
//! /// Doc comments are included in the `.proto` file.
//! #[message]
//! #[derive(Clone, Debug, PartialEq)]
//! pub struct Machine {
//!     pub name: String,                     // string name = 1;
//!     pub memory_bytes: u64,                // uint64 memory_bytes = 2;
//!     #[tag(10)]
//!     pub key: [u8; 32],                    // bytes key = 10;
//!     pub state: State,                     // State state = 11;
//!     pub timeout: Option<Duration>,        // google.protobuf.Duration timeout = 12;
//!     pub disks: Vec<Disk>,                 // repeated Disk disks = 13;
//!     pub labels: HashMap<String, String>,  // map<string, string> labels = 14;
//!     pub parent: Option<Box<Machine>>,     // Machine parent = 15;
//! }
//!
//! /// An enum without data becomes a protobuf enum. A number that only newer peers know is an error, unless a variant holds it.
//! #[message]
//! #[derive(Clone, Copy, Debug, PartialEq)]
//! pub enum State {
//!     Stopped,
//!     Running = 5,
//!     #[unknown]
//!     Other(i32),
//! }
//!
//! /// An enum with data becomes a message with one `oneof`. An unknown variant from a newer peer is an error, unless a variant represents it.
//! #[message]
//! #[derive(Clone, Debug, PartialEq)]
//! pub enum Disk {
//!     Image(String),
//!     Empty { size_bytes: u64 },
//!     Cdrom,
//!     #[unknown]
//!     Unknown,
//! }
//! ```
//!
//! # Fields
//! The attribute `#[tag(n)]` sets the tag of a field. Without it, the tag is one higher than that of the previous field, starting with 1.
//! The Rust type determines the protobuf type:
//!
//! | Rust | protobuf |
//! |---|---|
//! | `bool`, `i32`, `i64`, `u32`, `u64`, `f32`, `f64` | `bool`, `int32`, `int64`, `uint32`, `uint64`, `float`, `double`; an integer that does not fit is an error |
//! | `i8`, `i16`, `u8`, `u16` | `int32`, `uint32`; a value that does not fit is an error |
//! | `i128`, `u128` | `string` with decimal digits |
//! | `NonZero<T>` | `T`; zero and a missing number are errors |
//! | `String` | `string` |
//! | `Vec<u8>`, `Bytes`, `[u8; N]` | `bytes`; `Bytes` share the buffer of the received message; a length other than `N` is an error |
//! | `usize`, `isize` | `uint64`, `int64`; a value that does not fit is an error |
//! | `PathBuf`, `char` | `string`; a path that is not UTF-8 is an error |
//! | `Uuid`, `IpAddr`, `SocketAddr` and their IPv4 and IPv6 types | `string`; a missing address is an error, so fields that older peers do not send need an `Option`; an IPv6 address with flow information is an error |
//! | `EndpointId`, `EndpointAddr` of iroh | `string`: the key in hexadecimal digits, and a ticket |
//! | `Duration`, `SystemTime` | `google.protobuf.Duration`, `google.protobuf.Timestamp`; a duration of more than 10,000 years and a time outside the years 1 to 9999 are errors, so send `Option<Duration>` instead of `Duration::MAX` |
//! | `DateTime<Utc>` of chrono, `Timestamp` of jiff | `google.protobuf.Timestamp`, with the features `chrono` and `jiff` |
//! | `()` | `google.protobuf.Empty` |
//! | `Option<T>`, `Vec<T>` | `optional`, `repeated` |
//! | `VecDeque<T>`, `HashSet<T>`, `BTreeSet<T>` | `repeated`; a set drops duplicates |
//! | `[T; N]`; a list or set inside of another type, as in `Option<Vec<T>>` | `message ListOfT { repeated T values = 1; }`; an array of another length is an error |
//! | `HashMap<K, V>`, `BTreeMap<K, V>` | `map`; if the keys are bytes, enums or messages, a `repeated` message with the fields `key` and `value` |
//! | an `Option` or a map inside of another type | `message OptionOfT { optional T value = 1; }`, `message MapOfKAndV { map<K, V> entries = 1; }` |
//! | a tuple of up to 16 values; a struct or a variant with several unnamed values | a message with the fields `field0`, `field1` and so on |
//! | `Result<T, E>`, `Bound<T>` | a message with a `oneof`, like other enums with data |
//! | `Range<T>` and the other ranges | a message with the fields `start` and `end`; `RangeInclusive<T>` needs `T: Clone` |
//! | `PhantomData<T>` | a message without fields |
//! | a `#[message]` type | the message or enum; for a struct around one value, such as `struct Id(u64)`, the value |
//! | `#[convert(serde)]` before any serde type | `message CborValue { bytes cbor = 1; }`; a missing value is `None`, an empty list or an empty map if the type allows that, and otherwise an error |
//! | `#[convert(..)]` before any other type | the type to which [the attribute](macro@crate::message) converts it |
//! | `Json<T>` (feature `json`) around any serde type | `string` |
//! | `#[prost]` before a type that prost 0.14 generated | the message; in postcard, its protobuf encoding |
//! | `Box<T>`, `Arc<T>`, `Cow<'static, T>` | `T`, where `str`, `[T]` and `Path` stand for their owned types; a list, a map or an `Option` behind a pointer becomes a message such as `ListOfT`; shared values arrive as copies |
//! | `Wrapping<T>`, `Saturating<T>`, `Reverse<T>` | `T` |
//!
//! An enum without data is declared in the package, and the names of its values begin with the name of the enum, such as `STATE_RUNNING`.
//! With `#[within(Machine)]`, the enum is declared inside of that message, as in some published `.proto` files. The enum is then called
//! `Machine.State`, and its value `RUNNING`. `#[proto_name("Other")]` sets the name of a type in protobuf.
//!
//! If no variant has the number 0, the `.proto` file gets the value `STATE_UNSPECIFIED = 0`, which is treated like an unknown number.
//!
//! Each use of a generic type is a message that is named after its arguments in Rust, such as `PageOfUser` or `TupleOfStringAndU64`.
//! A struct around one value is a message with one field if the value has an attribute, or contains the struct itself.
//!
//! A message cannot have two fields whose names are equal
//! in protobuf's JSON format, such as `foo_bar` and `fooBar`, because protoc rejects them.
//!
//! Default values are not sent, as in proto3. The encoding is identical to that of code that prost generates from the
//! [`.proto`](crate::schema::ServiceDescriptor::proto) file of the service, except that `-0.0` is sent, which prost omits.
//! A message in a field without `Option` is always sent. If it is
//! missing, it is decoded as a message without any fields.
//!
//! # Limits
//! The limits are the same in both codecs, so that the outcome of a call does not depend on its transport:
//!
//! - The size limit of a message applies to its content. The limit is 10 MiB, unless [`SizeLimits`]
//!   or `max_message` of the method change it. The bytes that an encoding or
//!   a transport adds do not count, up to a 128th of the limit. A message that consists of a single string or of bytes is measured by the
//!   length of its content, and any other message by the shorter of its encodings. Close to the limit, a list of many small values can be
//!   too long in only one of the codecs: a small number takes one byte in postcard and two in protobuf, and an absent field takes one byte
//!   in postcard and none in protobuf. Send such a list as a stream.
//! - A decoded message may have 100 levels, and use 64 MiB of memory, or 16 times the length of a message above
//!   4 MiB. [`SizeLimits::max_decoded_bytes`](crate::SizeLimits::max_decoded_bytes) changes that limit, which also applies to types of
//!   prost and of serde. The requests of a server count towards [its total](crate::Router::max_inbound_bytes) as well.
//! - The time of decoding must follow from the length of the message. Only recursive enums with `#[serde(untagged)]` can exceed this limit.
//!
//! A message that exceeds a limit results in `RESOURCE_EXHAUSTED`.
//!
//! # Compatibility
//! Do not change or reuse a tag, and add a field as an `Option`, or with `#[empty_if_missing]`. After
//! removing a field or a variant, write `#[reserved(3, 5..=7, "old_name")]` before the type, so that its number and name are not used
//! again. `#[deprecated]` is included in the `.proto` file. The package `blixard-rpc-schema` compares a service with the `.proto` file in
//! the repository, and reports which peers a change breaks. At run time, a server [refuses the calls](crate::guide::upgrading) whose
//! values it or its client could misread.
//!
//! Postcard is used only between peers whose [fingerprints](crate::schema::Fingerprint) and names of fields are equal. Neither codec uses the derives of serde.

pub(crate) mod agreement;
pub(crate) mod code;
pub(crate) mod codec;
pub(crate) mod length_prefix;
pub(crate) mod limits;
pub(crate) mod metadata;
pub(crate) mod method;
pub(crate) mod size_limits;
pub(crate) mod status;
pub(crate) mod typed;

pub(crate) use self::{
    code::Code,
    codec::Codec,
    metadata::{ENTRY_OVERHEAD_BYTES, HEALTH_PROBE, InvalidMetadata, Metadata, PREVIOUS_ATTEMPTS},
    method::{
        AnyCoding, Cache, ErrorDetail, Fingerprint, MethodDescriptor, Priority, ServiceDescriptor,
        Shape, file_descriptor_set,
    },
    size_limits::{
        MAX_MESSAGE_BYTES, MAX_METADATA_BYTES, METADATA_ADVICE, SizeLimits, message_advice,
    },
    status::{Detail, Result, Status, causes},
    typed::{Arguments, Encode, Lent, MESSAGE, Message, Whole, fingerprint},
};
#[cfg(feature = "grpc")]
pub(crate) use metadata::CONNECTION_REFUSED;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use method::WEB_ROUTES;
