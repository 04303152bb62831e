//! Types of the standard library and of other crates that are sent as text or as another value.

use std::{
    any::Any,
    fmt::{self, Write as _},
    marker::PhantomData,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6},
    num::NonZero,
    path::PathBuf,
    str::FromStr,
};

use prost::encoding::WireType;
use prost_types::field_descriptor_proto::Type;
use serde::{Deserializer, Serializer, de, ser};
use uuid::Uuid;

#[cfg(any(feature = "chrono", feature = "jiff"))]
use super::time::UnixTime;
use crate::encoding::{
    DecodeError, Input, Output, Schema, Value, ValueType, encode::refuse, outline::Nature,
};

/// Type whose text is sent.
trait Text: fmt::Display + FromStr {
    /// Description for errors, with an article.
    const WHAT: &'static str;

    fn parse(text: &str) -> Result<Self, String> {
        text.parse()
            .map_err(|_| format!("the text is not {}", Self::WHAT))
    }
}

macro_rules! text {
    ($type:ty, $rust:literal, $what:literal, $nature:ident, $absent:expr) => {
        impl Text for $type {
            const WHAT: &'static str = $what;
        }

        impl Value for $type {
            const WIRE: WireType = WireType::LengthDelimited;

            #[inline]
            fn is_default(&self) -> bool {
                false
            }

            fn put(&self, out: &mut Output<'_>) {
                refuse_flow(self);
                // Writing to a buffer cannot fail.
                out.nested(|out| {
                    let _ = write!(out, "{self}");
                });
            }

            fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                Text::parse(input.str()?).map_err(DecodeError::malformed)
            }

            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                $absent
            }

            fn value_type(_: &mut Schema) -> ValueType {
                ValueType::scalar(Type::String, $rust).with(Nature::$nature)
            }

            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if !serializer.is_human_readable() {
                    refuse_flow(self);
                }
                serializer.collect_str(self)
            }

            fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(TextVisitor(PhantomData))
            }
        }
    };
    ($type:ty, $rust:literal, $what:literal) => {
        text!(
            $type,
            $rust,
            $what,
            Required,
            Err(DecodeError::malformed(concat!(
                "the field is missing, and ",
                $what,
                " has no default: a peer that may omit the field needs an `Option`"
            )))
        );
    };
}

text!(Uuid, "Uuid", "a UUID", Uuid, Ok(Self::nil()));
text!(char, "char", "a single character");
text!(IpAddr, "IpAddr", "an IP address");
text!(Ipv4Addr, "Ipv4Addr", "an IPv4 address");
text!(Ipv6Addr, "Ipv6Addr", "an IPv6 address");
text!(SocketAddr, "SocketAddr", "an IP address with a port");
text!(SocketAddrV4, "SocketAddrV4", "an IPv4 address with a port");
text!(SocketAddrV6, "SocketAddrV6", "an IPv6 address with a port");
#[cfg(feature = "iroh")]
text!(iroh::EndpointId, "EndpointId", "the id of an endpoint");

/// Refuses a socket address with a flow label, which its text omits. For other types, the compiler removes the check.
#[inline]
fn refuse_flow(value: &dyn Any) {
    let address = match value.downcast_ref() {
        Some(SocketAddr::V6(address)) => Some(address),
        _ => value.downcast_ref::<SocketAddrV6>(),
    };
    if address.is_some_and(|it| it.flowinfo() != 0) {
        refuse(
            "the text of a socket address has no place for `flowinfo`: set it to 0, or send it as a field of its own",
        );
    }
}

struct TextVisitor<T>(PhantomData<T>);

impl<T: Text> de::Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(T::WHAT)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        T::parse(text).map_err(E::custom)
    }
}

/// Implements [`Value`] for a type that is converted to the value `$as`.
macro_rules! converted {
    ($type:ty, $as:ty, $value_type:expr, to($value:ident) $to:expr, from($sent:ident) $from:expr) => {
        impl Value for $type {
            const WIRE: WireType = <$as as Value>::WIRE;

            fn is_default(&self) -> bool {
                false
            }

            fn put(&self, out: &mut Output<'_>) {
                let $value = self;
                match $to {
                    Ok(sent) => Value::put(&sent, out),
                    Err(why) => refuse(why),
                }
            }

            fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                let $sent = <$as as Value>::take(input)?;
                $from.map_err(DecodeError::malformed)
            }

            fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                let $sent = <$as as Value>::absent(input)?;
                $from.map_err(DecodeError::malformed)
            }

            fn value_type(schema: &mut Schema) -> ValueType {
                let value_type: fn(&mut Schema) -> ValueType = $value_type;
                value_type(schema)
            }

            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let $value = self;
                match $to {
                    Ok(sent) => Value::serialize(&sent, serializer),
                    Err(why) => {
                        refuse(why);
                        Err(ser::Error::custom(why))
                    }
                }
            }

            fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let $sent = <$as as Value>::deserialize(deserializer)?;
                $from.map_err(de::Error::custom)
            }
        }
    };
}

converted!(PathBuf, String, |_| ValueType::scalar(Type::String, "String").with(Nature::Defaulted),
    to(path) path.to_str().map(str::to_owned).ok_or(NOT_UTF8),
    from(text) Ok::<_, String>(Self::from(text)));

pub(super) const NOT_UTF8: &str = "a path is not UTF-8";

macro_rules! non_zero {
    ($nature:ident: $($number:ty)*) => {$(
        converted!(NonZero<$number>, $number, |schema| <$number>::value_type(schema).with(Nature::$nature),
            to(number) Ok::<_, &str>(number.get()),
            from(number) Self::new(number).ok_or("the number is zero or missing, which its type does not allow"));
    )*};
}

non_zero!(Required: i8 i16 i32 i64 isize u8 u16 u32 u64 usize);
non_zero!(Digits: i128 u128);

#[cfg(feature = "iroh")]
converted!(iroh::EndpointAddr, String, |_| ValueType::scalar(Type::String, "EndpointAddr").with(Nature::Required),
    to(address) Ok::<_, &str>(super::ticket::write(address)),
    from(ticket) super::ticket::read(&ticket).ok_or("the text is not the ticket of an endpoint"));

#[cfg(feature = "chrono")]
converted!(chrono::DateTime<chrono::Utc>, UnixTime, <std::time::SystemTime as Value>::value_type,
    to(time) match time.timestamp_subsec_nanos() {
        nanos @ ..1_000_000_000 => Ok(UnixTime(time.timestamp(), nanos as i32)),
        _ => Err("a time is in a leap second, which google.protobuf.Timestamp cannot represent"),
    },
    from(time) Self::from_timestamp(time.0, time.1 as u32).ok_or("a time is out of range"));

#[cfg(feature = "jiff")]
converted!(jiff::Timestamp, UnixTime, <std::time::SystemTime as Value>::value_type,
    to(time) Ok::<_, &str>(UnixTime(time.as_second(), time.subsec_nanosecond())),
    from(time) Self::new(time.0, time.1).map_err(|error| error.to_string()));
