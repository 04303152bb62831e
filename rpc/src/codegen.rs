//! Items that generated code uses. They are not part of the public interface and change together with the macros, in the same release.

pub use std::{
    clone::Clone,
    convert::Into,
    future::Future,
    marker::Send,
    option::Option::{self, None, Some},
    primitive::{bool, str, usize},
    result::Result as StdResult,
    string::String,
    sync::{Arc, OnceLock},
    time::Duration,
};

pub use bytes::{Bytes, BytesMut};
pub use prost;
pub use serde;

pub use crate::{
    __response_of as of,
    call::{Codec, Context, Fallible, IsContext, Request, Response, Streaming, fails_with},
    client::{CallOptions, Client},
    code::Code,
    describe::{
        bidirectional, client_streaming, methods, oneway, server_streaming, service, unary,
    },
    detail::{
        Detailed, ErrorMessage, ErrorOf, ErrorsOf, NoDetail, detail, other_status, sent_variant,
        text, with_detail, with_errors, with_variant,
    },
    dispatch::{Channel, Dispatch},
    message::{
        FieldPick, Message, Pick, Whole, decode, decode_single, describe_single, encode,
        encode_single, other_bytes,
    },
    method::{Fingerprint, MethodDescriptor, Priority, ServiceDescriptor, Shape},
    proto::{
        self, DecodeError, Field, FieldInfo, FieldType, Fields, Input, Key, Note, NumberInfo,
        Numbered, Schema, Struct, TypeBody, TypeInfo, Value, ValueType, VariantInfo,
        VariantPayload, WireType, convert,
        field::{self, describe as describe_value, put_nested},
        prost_field, record, serial,
    },
    server::{Call, Server, Service},
    status::{Result, Status},
};

/// Result of a service for one call. The name is short because it occurs in every expansion.
pub type Answer = Result<Response>;

/// Implements `Message` for a type that has [`Fields`] and `Serial`. With `#[inline]`, the compiler generates only the code that is used.
#[doc(hidden)]
#[macro_export]
macro_rules! __message {
    ($type:ty) => {
        impl $crate::codegen::Message for $type {
            #[inline]
            fn encode(
                &self,
                codec: $crate::codegen::Codec,
                out: &mut $crate::codegen::BytesMut,
            ) -> $crate::codegen::Result<()> {
                $crate::codegen::encode(self, codec, out)
            }

            #[inline]
            fn other_bytes(
                &self,
                codec: $crate::codegen::Codec,
            ) -> $crate::codegen::Option<$crate::codegen::usize> {
                $crate::codegen::other_bytes(self, codec)
            }

            #[inline]
            fn decode(
                codec: $crate::codegen::Codec,
                bytes: $crate::codegen::Bytes,
            ) -> $crate::codegen::Result<Self> {
                $crate::codegen::decode(codec, &bytes)
            }

            #[inline]
            fn describe(schema: &mut $crate::codegen::Schema) -> $crate::codegen::String {
                $crate::codegen::describe_value::<Self>(schema)
            }
        }

        impl $crate::codegen::Value for $type {
            const WIRE: $crate::codegen::WireType = $crate::codegen::WireType::LengthDelimited;

            #[inline]
            fn is_default(&self) -> $crate::codegen::bool {
                false
            }

            #[inline]
            fn put(&self, out: &mut $crate::codegen::BytesMut) {
                $crate::codegen::proto::put_message(self, out);
            }

            #[inline]
            fn take(
                old: $crate::codegen::Option<Self>,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::proto::take_message(old, input)
            }

            #[inline]
            fn absent(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::proto::absent_message(input)
            }

            $crate::__value_by_serde!(Fields);
        }
    };
}

/// Implements `Value` for a type that is [`Numbered`] and has `Serial`.
#[doc(hidden)]
#[macro_export]
macro_rules! __enumeration {
    ($type:ty) => {
        impl $crate::codegen::Value for $type {
            const WIRE: $crate::codegen::WireType = $crate::codegen::WireType::Varint;

            #[inline]
            fn is_default(&self) -> $crate::codegen::bool {
                $crate::codegen::proto::check_number(self);
                $crate::codegen::Numbered::number(self) == 0
            }

            #[inline]
            fn put(&self, out: &mut $crate::codegen::BytesMut) {
                $crate::codegen::proto::check_number(self);
                $crate::codegen::Value::put(&$crate::codegen::Numbered::number(self), out);
            }

            #[inline]
            fn take(
                _: $crate::codegen::Option<Self>,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                <i32 as $crate::codegen::Value>::take($crate::codegen::Option::None, input)
                    .map($crate::codegen::Numbered::from_number)
            }

            #[inline]
            fn absent(
                _: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Result::Ok($crate::codegen::Numbered::from_number(0))
            }

            $crate::__value_by_serde!(Numbered, check_number);
        }

        $crate::__single!($type);
    };
}

/// Implements `Value` for a struct around another value, which is sent like the inner value.
#[doc(hidden)]
#[macro_export]
macro_rules! __newtype {
    ($type:ty, $inner:ty) => {
        impl $crate::codegen::Value for $type {
            const WIRE: $crate::codegen::WireType = <$inner as $crate::codegen::Value>::WIRE;

            #[inline]
            fn is_default(&self) -> $crate::codegen::bool {
                $crate::codegen::Value::is_default(&self.0)
            }

            #[inline]
            fn put(&self, out: &mut $crate::codegen::BytesMut) {
                $crate::codegen::Value::put(&self.0, out);
            }

            #[inline]
            fn take(
                old: $crate::codegen::Option<Self>,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Value::take(old.map(|old| old.0), input).map(Self)
            }

            #[inline]
            fn absent(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Value::absent(input).map(Self)
            }

            fn value_type(schema: &mut $crate::codegen::Schema) -> $crate::codegen::ValueType {
                <$inner as $crate::codegen::Value>::value_type(schema)
            }

            #[inline]
            fn serialize<S: $crate::codegen::serde::Serializer>(
                &self,
                serializer: S,
            ) -> $crate::codegen::Result<S::Ok, S::Error> {
                $crate::codegen::Value::serialize(&self.0, serializer)
            }

            #[inline]
            fn deserialize<'de, D: $crate::codegen::serde::Deserializer<'de>>(
                deserializer: D,
            ) -> $crate::codegen::Result<Self, D::Error> {
                $crate::codegen::Value::deserialize(deserializer).map(Self)
            }
        }

        $crate::__single!($type);
    };
}

/// Implements `Field` for a struct around a list, a map or an `Option`, which is sent like the inner field.
#[doc(hidden)]
#[macro_export]
macro_rules! __field {
    ($type:ty, $inner:ty) => {
        impl $crate::codegen::Field for $type {
            #[inline]
            fn put(&self, tag: u32, out: &mut $crate::codegen::BytesMut) {
                $crate::codegen::Field::put(&self.0, tag, out);
            }

            #[inline]
            fn take(
                slot: &mut $crate::codegen::Option<Self>,
                wire: $crate::codegen::WireType,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<(), $crate::codegen::DecodeError> {
                let mut inner = slot.take().map(|old| old.0);
                <$inner as $crate::codegen::Field>::take(&mut inner, wire, input)?;
                *slot = inner.map(Self);
                $crate::codegen::Result::Ok(())
            }

            #[inline]
            fn finish(
                slot: $crate::codegen::Option<Self>,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Field::finish(slot.map(|it| it.0), input).map(Self)
            }

            fn field_type(schema: &mut $crate::codegen::Schema) -> $crate::codegen::FieldType {
                <$inner as $crate::codegen::Field>::field_type(schema)
            }

            #[inline]
            fn serialize<S: $crate::codegen::serde::Serializer>(
                &self,
                serializer: S,
            ) -> $crate::codegen::Result<S::Ok, S::Error> {
                $crate::codegen::Field::serialize(&self.0, serializer)
            }

            #[inline]
            fn deserialize<'de, D: $crate::codegen::serde::Deserializer<'de>>(
                deserializer: D,
            ) -> $crate::codegen::Result<Self, D::Error> {
                $crate::codegen::Field::deserialize(deserializer).map(Self)
            }
        }

        $crate::__single!($type);
    };
}

/// Implements `Message` for a type that is a value, so that it can be a whole request or response.
#[doc(hidden)]
#[macro_export]
macro_rules! __single {
    ($type:ty) => {
        impl $crate::codegen::Message for $type {
            #[inline]
            fn encode(
                &self,
                _: $crate::codegen::Codec,
                out: &mut $crate::codegen::BytesMut,
            ) -> $crate::codegen::Result<()> {
                $crate::codegen::encode_single(self, out)
            }

            #[inline]
            fn decode(
                _: $crate::codegen::Codec,
                bytes: $crate::codegen::Bytes,
            ) -> $crate::codegen::Result<Self> {
                $crate::codegen::decode_single(&bytes)
            }

            fn describe(schema: &mut $crate::codegen::Schema) -> $crate::codegen::String {
                $crate::codegen::describe_single::<Self>(schema)
            }
        }
    };
}

/// Describes the response of a method, together with the errors in its return type.
#[doc(hidden)]
#[macro_export]
macro_rules! __response_of {
    ($response:ty, $output:ty) => {
        |schema| {
            use $crate::codegen::NoDetail as _;
            $crate::codegen::with_errors(
                schema,
                <$response as $crate::codegen::Message>::describe,
                [
                    $crate::codegen::ErrorsOf::<$output>::DETAIL,
                    $crate::codegen::ErrorsOf::<$output>::OF_ITEMS,
                ],
            )
        }
    };
}

/// Generates the methods of `Value` for serde and the schema.
#[doc(hidden)]
#[macro_export]
macro_rules! __value_by_serde {
    ($kind:ident $(, $check:ident)?) => {
        #[inline]
        fn value_type(schema: &mut $crate::codegen::Schema) -> $crate::codegen::ValueType {
            schema.declare_with::<Self>(
                <Self as $crate::codegen::$kind>::INFO,
                <Self as $crate::codegen::$kind>::NOTES,
            )
        }

        #[inline]
        fn serialize<S: $crate::codegen::serde::Serializer>(
            &self,
            serializer: S,
        ) -> $crate::codegen::Result<S::Ok, S::Error> {
            $($crate::codegen::proto::$check(self);)?
            $crate::codegen::serial::Serial::write(self, serializer)
        }

        #[inline]
        fn deserialize<'de, D: $crate::codegen::serde::Deserializer<'de>>(
            deserializer: D,
        ) -> $crate::codegen::Result<Self, D::Error> {
            $crate::codegen::serial::Serial::read(deserializer)
        }
    };
}

/// Implements the traits of serde for a message.
#[doc(hidden)]
#[macro_export]
macro_rules! __serde {
    ($type:ty) => {
        impl $crate::codegen::serde::Serialize for $type {
            fn serialize<__S: $crate::codegen::serde::Serializer>(
                &self,
                serializer: __S,
            ) -> $crate::codegen::serial::Written<__S> {
                $crate::codegen::Field::serialize(self, serializer)
            }
        }

        impl<'de> $crate::codegen::serde::Deserialize<'de> for $type {
            fn deserialize<__D: $crate::codegen::serde::Deserializer<'de>>(
                deserializer: __D,
            ) -> $crate::codegen::Result<Self, __D::Error> {
                $crate::codegen::Field::deserialize(deserializer)
            }
        }
    };
}

/// Declares the generated types. If the name of a type is in use, the error of the compiler contains the name of this macro.
#[doc(hidden)]
#[macro_export]
macro_rules! set_prefix_in_iroh_service_to_rename_this_type {
    (
        pub $(($($scope:tt)*))?:
        $(#[$of_client:meta])* $client:ident,
        $(#[$of_server:meta])* $server:ident,
        $(#[$of_marker:meta])* $module:ident::$marker:ident
    ) => {
        $(#[$of_client])*
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        pub $(($($scope)*))? struct $client<C = $crate::Channel>($crate::codegen::Client<C>);

        $(#[$of_server])*
        pub $(($($scope)*))? type $server<T> = $crate::codegen::Server<$module::$marker, T>;

        // Traits often have names such as `VmService`. A conflict with an import, unlike one with a declaration, has no follow-up errors.
        pub $(($($scope)*))? use $module::$marker;
        mod $module {
            $(#[$of_marker])*
            #[derive(::core::clone::Clone, ::core::marker::Copy, ::core::fmt::Debug)]
            pub struct $marker;
        }
    };
}

/// Generates the methods of a client that do not depend on the service.
#[doc(hidden)]
#[macro_export]
macro_rules! __client {
    ($vis:vis $client:ident $(, $connect:ident)?) => {
        $crate::__client!($vis $client $(, $connect)?; without_base);

        /// Provides `flush` and `close`.
        // Inherent methods or a trait would conflict with those that programs have added to a client.
        impl<C> ::core::ops::Deref for $client<C> {
            type Target = $crate::codegen::Client<C>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }
    };
    ($vis:vis $client:ident; without_base) => {
        impl<C: $crate::codegen::Dispatch + $crate::codegen::Clone> $client<C> {
            /// Creates a client that sends its calls through `channel`.
            $vis fn new(channel: C) -> Self {
                Self($crate::codegen::Client::new(channel))
            }

            /// Returns a client that applies `options` to its calls. A `Duration` sets their deadline. With a `&Context`, the deadline,
            /// cancellation, trace and priority of the current call apply to them.
            #[must_use]
            $vis fn with(
                &self,
                options: impl $crate::codegen::Into<$crate::codegen::CallOptions>,
            ) -> Self {
                Self(self.0.with(options))
            }
        }
    };
    ($vis:vis $client:ident, connect; without_base) => {
        $crate::__client!($vis $client; without_base);

        impl $crate::ConnectClient for $client {
            fn from_connected(channel: $crate::Channel) -> Self {
                Self::new(channel)
            }
        }
    };
}

/// Implements the trait of a service for `Arc<T>`, if `T` implements it. There is no implementation for `&T`: it could only be one for
/// `&'static T`, which the compiler would then also select for calls on shorter references.
#[doc(hidden)]
#[macro_export]
macro_rules! __shared {
    ($trait:ident { $($methods:tt)* }) => {
        impl<__T: $trait> $trait for $crate::codegen::Arc<__T> {
            $crate::__forward!($trait; $($methods)*);
        }
    };
}

/// Generates methods that call the same method of the type behind two references.
#[doc(hidden)]
#[macro_export]
macro_rules! __forward {
    ($trait:ident; $(
        $(#[$attribute:meta])*
        fn $name:ident(&$self:ident $(, $argument:ident: $type:ty)* $(,)?) $(-> $output:ty)?;
    )*) => {$(
        $(#[$attribute])*
        fn $name(
            &$self
            $(, $argument: $type)*
        ) -> impl $crate::codegen::Future<Output = $crate::__output!($($output)?)>
        + $crate::codegen::Send {
            // With method syntax, methods of the prelude such as `into` would take precedence.
            $trait::$name(&**$self $(, $argument)*)
        }
    )*};
}

/// Returns the output of a method, which is `()` for a one-way call.
#[doc(hidden)]
#[macro_export]
macro_rules! __output {
    () => {
        ()
    };
    ($output:ty) => {
        $output
    };
}

/// Fails when the program is built, but only if the compiler has found no other error. The function is generic, so that its constant is not
/// evaluated earlier.
#[doc(hidden)]
#[macro_export]
macro_rules! __unparsed {
    ($why:literal) => {
        const _: () = {
            fn fail<T>() {
                const { ::core::panic!($why) }
            }
            #[used]
            static FAIL: fn() = fail::<()>;
        };
    };
}

/// Implements the traits of a message with placeholders, for a type whose declaration contains a mistake. The compiler then reports only
/// the mistake.
#[doc(hidden)]
#[macro_export]
macro_rules! __message_stub {
    ($type:ty) => {
        impl $crate::codegen::Message for $type {
            fn encode(
                &self,
                _: $crate::codegen::Codec,
                _: &mut $crate::codegen::BytesMut,
            ) -> $crate::codegen::Result<()> {
                ::core::unreachable!()
            }

            fn decode(
                _: $crate::codegen::Codec,
                _: $crate::codegen::Bytes,
            ) -> $crate::codegen::Result<Self> {
                ::core::unreachable!()
            }

            fn describe(_: &mut $crate::codegen::Schema) -> $crate::codegen::String {
                ::core::unreachable!()
            }
        }

        impl $crate::codegen::Value for $type {
            const WIRE: $crate::codegen::WireType = $crate::codegen::WireType::LengthDelimited;

            fn is_default(&self) -> $crate::codegen::bool {
                ::core::unreachable!()
            }

            fn put(&self, _: &mut $crate::codegen::BytesMut) {}

            fn take(
                _: $crate::codegen::Option<Self>,
                _: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                ::core::unreachable!()
            }

            fn absent(
                _: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                ::core::unreachable!()
            }

            fn value_type(_: &mut $crate::codegen::Schema) -> $crate::codegen::ValueType {
                ::core::unreachable!()
            }

            fn serialize<S: $crate::codegen::serde::Serializer>(
                &self,
                _: S,
            ) -> $crate::codegen::Result<S::Ok, S::Error> {
                ::core::unreachable!()
            }

            fn deserialize<'de, D: $crate::codegen::serde::Deserializer<'de>>(
                _: D,
            ) -> $crate::codegen::Result<Self, D::Error> {
                ::core::unreachable!()
            }
        }
    };
}
