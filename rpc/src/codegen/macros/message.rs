//! Macros for the parts of a message that do not depend on its fields. A generic type is followed by its parameters and their bounds.

/// Implements `Message` in a way of `Whole`: `FIELDS`, or `PLAIN` for a type that is a value. With `#[inline]`, the compiler generates only
/// the code that is used.
#[doc(hidden)]
#[macro_export]
macro_rules! __message {
    (@beside $way:ident: $($target:tt)*) => {
        $crate::__message! {
            $way: $($target)*;
            fn content_bytes(&self) -> ::core::option::Option<::core::primitive::usize> {
                $crate::codegen::Encode::<{ $crate::codegen::$way }>::content_bytes(self)
            }
        }
    };
    ($way:ident: $type:ty $(, [$($generics:tt)*] where [$($bounds:tt)*])? $(; $($more:tt)*)?) => {
        impl$(<$($generics)*>)? $crate::codegen::Message for $type $(where $($bounds)*)? {
            $($($more)*)?

            #[inline]
            fn encode(
                &self,
                codec: $crate::codegen::Codec,
                out: &mut $crate::codegen::bytes::BytesMut,
            ) -> $crate::codegen::Result<()> {
                $crate::codegen::Encode::<{ $crate::codegen::$way }>::encode(self, codec, out)
            }

            #[inline]
            fn other_bytes(
                &self,
                codec: $crate::codegen::Codec,
            ) -> ::core::option::Option<::core::primitive::usize> {
                $crate::codegen::Encode::<{ $crate::codegen::$way }>::other_bytes(self, codec)
            }

            #[inline]
            fn decode(
                codec: $crate::codegen::Codec,
                bytes: $crate::codegen::bytes::Bytes,
            ) -> $crate::codegen::Result<Self> {
                $crate::codegen::Whole::<{ $crate::codegen::$way }>::decode(codec, bytes)
            }

            #[inline]
            fn describe(schema: &mut $crate::codegen::Schema) -> $crate::codegen::String {
                <Self as $crate::codegen::Whole<{ $crate::codegen::$way }>>::describe(schema)
            }
        }
    };
}

/// Implements `Value` for a type that has `Fields` and `Serial`.
#[doc(hidden)]
#[macro_export]
macro_rules! __nested {
    ($type:ty $(, [$($generics:tt)*] where [$($bounds:tt)*])?) => {
        impl$(<$($generics)*>)? $crate::codegen::Value for $type $(where $($bounds)*)? {
            const WIRE: $crate::codegen::WireType = $crate::codegen::WireType::LengthDelimited;

            #[inline]
            fn is_default(&self) -> ::core::primitive::bool {
                false
            }

            #[inline]
            fn put(&self, out: &mut $crate::codegen::Output<'_>) {
                $crate::codegen::Fields::put_nested(self, out);
            }

            #[inline]
            fn take(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Fields::take_nested(input)
            }

            #[inline]
            fn merge(
                old: &mut Self,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<(), $crate::codegen::DecodeError> {
                $crate::codegen::Fields::merge_nested(old, input)
            }

            #[inline]
            fn absent(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Fields::absent_nested(input)
            }

            $crate::__value_by_serde!(Fields);
        }
    };
}

/// Implements `Value` for a type that is `Numbered` and has `Serial`.
#[doc(hidden)]
#[macro_export]
macro_rules! __enumeration {
    ($type:ty $(, [$($generics:tt)*] where [$($bounds:tt)*])?) => {
        impl$(<$($generics)*>)? $crate::codegen::Value for $type $(where $($bounds)*)? {
            const WIRE: $crate::codegen::WireType = $crate::codegen::WireType::Varint;

            #[inline]
            fn is_default(&self) -> ::core::primitive::bool {
                $crate::codegen::Numbered::check_number(self);
                $crate::codegen::Numbered::number(self) == 0
            }

            #[inline]
            fn put(&self, out: &mut $crate::codegen::Output<'_>) {
                $crate::codegen::Numbered::check_number(self);
                $crate::codegen::Value::put(&$crate::codegen::Numbered::number(self), out);
            }

            #[inline]
            fn take(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Numbered::received($crate::codegen::Value::take(input)?)
            }

            #[inline]
            fn absent(
                _: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                $crate::codegen::Numbered::received(0)
            }

            $crate::__value_by_serde!(Numbered, check_number);
        }
    };
}

/// Implements `Value` for a struct around another value, which is sent like the inner value.
///
/// As a field, a list that the declaration names only by an alias is a single value. That decides the bytes of a message, so it must
/// not change. `$is_list` is true for the other lists.
#[doc(hidden)]
#[macro_export]
macro_rules! __newtype {
    ($type:ty, $inner:ty, $is_list:literal, $layout:ident $(, [$($generics:tt)*] where [$($bounds:tt)*])?) => {
        impl$(<$($generics)*>)? $crate::codegen::Value for $type $(where $($bounds)*)? {
            const WIRE: $crate::codegen::WireType = <$inner as $crate::codegen::Value>::WIRE;

            #[inline]
            fn is_default(&self) -> ::core::primitive::bool {
                <$inner as $crate::codegen::Value>::is_default($crate::__field!($layout, self.0))
            }

            #[inline]
            fn put(&self, out: &mut $crate::codegen::Output<'_>) {
                <$inner as $crate::codegen::Value>::put($crate::__field!($layout, self.0), out);
            }

            #[inline]
            fn take(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                <$inner as $crate::codegen::Value>::take(input).map(Self)
            }

            #[inline]
            fn merge(
                old: &mut Self,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<(), $crate::codegen::DecodeError> {
                $crate::__field!($layout, old.0, |inner| <$inner as $crate::codegen::Value>::merge(inner, input))
            }

            #[inline]
            fn put_as_field(value: &Self, tag: u32, out: &mut $crate::codegen::Output<'_>) {
                if $is_list || !<$inner as $crate::codegen::Value>::IS_LIST {
                    return <$inner as $crate::codegen::Value>::put_as_field($crate::__field!($layout, value.0), tag, out);
                }
                if !$crate::codegen::Value::is_default(value) {
                    $crate::codegen::Value::put_always(value, tag, out);
                }
            }

            #[inline]
            fn take_as_field(
                wire: $crate::codegen::WireType,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                if $is_list || !<$inner as $crate::codegen::Value>::IS_LIST {
                    return <$inner as $crate::codegen::Value>::take_as_field(wire, input).map(Self);
                }
                $crate::codegen::Sendable::<$crate::codegen::Way<{ $crate::codegen::PRESENT }>>::take_field(wire, input)
            }

            #[inline]
            fn merge_as_field(
                old: &mut Self,
                wire: $crate::codegen::WireType,
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<(), $crate::codegen::DecodeError> {
                if $is_list || !<$inner as $crate::codegen::Value>::IS_LIST {
                    return $crate::__field!($layout, old.0, |inner| <$inner as $crate::codegen::Value>::merge_as_field(inner, wire, input));
                }
                $crate::codegen::Sendable::<$crate::codegen::Way<{ $crate::codegen::PRESENT }>>::merge_field(old, wire, input)
            }

            fn type_as_field(schema: &mut $crate::codegen::Schema) -> $crate::codegen::FieldType {
                if $is_list || !<$inner as $crate::codegen::Value>::IS_LIST {
                    return <$inner as $crate::codegen::Value>::type_as_field(schema);
                }
                $crate::codegen::FieldType::Singular(<$inner as $crate::codegen::Value>::value_type(schema))
            }

            #[inline]
            fn absent(
                input: &mut $crate::codegen::Input<'_>,
            ) -> $crate::codegen::Result<Self, $crate::codegen::DecodeError> {
                <$inner as $crate::codegen::Value>::absent(input).map(Self)
            }

            fn value_type(schema: &mut $crate::codegen::Schema) -> $crate::codegen::ValueType {
                <$inner as $crate::codegen::Value>::value_type(schema)
            }

            #[inline]
            fn serialize<__S: $crate::codegen::serde::Serializer>(
                &self,
                serializer: __S,
            ) -> $crate::codegen::Result<__S::Ok, __S::Error> {
                <$inner as $crate::codegen::Value>::serialize($crate::__field!($layout, self.0), serializer)
            }

            #[inline]
            fn deserialize<'__de, __D: $crate::codegen::serde::Deserializer<'__de>>(
                deserializer: __D,
            ) -> $crate::codegen::Result<Self, __D::Error> {
                <$inner as $crate::codegen::Value>::deserialize(deserializer).map(Self)
            }
        }
    };
}

/// Borrows a field, or changes it in an expression. The field of a packed struct may be unaligned, so it is copied, as in serde's derives.
#[doc(hidden)]
#[macro_export]
macro_rules! __field {
    (aligned, $place:expr) => {
        &$place
    };
    (packed, $place:expr) => {
        &{ $place }
    };
    (aligned, $place:expr, |$field:ident| $change:expr) => {{
        let $field = &mut $place;
        $change
    }};
    (packed, $place:expr, |$field:ident| $change:expr) => {{
        let mut copy = $place;
        let $field = &mut copy;
        let result = $change;
        $place = copy;
        result
    }};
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
        fn serialize<__S: $crate::codegen::serde::Serializer>(
            &self,
            serializer: __S,
        ) -> $crate::codegen::Result<__S::Ok, __S::Error> {
            $($crate::codegen::Numbered::$check(self);)?
            $crate::codegen::serial::Serial::write(self, serializer)
        }

        #[inline]
        fn deserialize<'__de, __D: $crate::codegen::serde::Deserializer<'__de>>(
            deserializer: __D,
        ) -> $crate::codegen::Result<Self, __D::Error> {
            $crate::codegen::serial::Serial::read(deserializer)
        }
    };
}

/// Implements the traits of serde for a message. If the type has them already, the error of the compiler contains the name of this macro.
#[doc(hidden)]
#[macro_export]
macro_rules! set_without_serde_in_message_to_keep_your_own_implementation {
    ($type:ty $(, [$($generics:tt)*] where [$($bounds:tt)*])?) => {
        impl$(<$($generics)*>)? $crate::codegen::serde::Serialize for $type $(where $($bounds)*)? {
            fn serialize<__S: $crate::codegen::serde::Serializer>(
                &self,
                serializer: __S,
            ) -> $crate::codegen::Result<__S::Ok, __S::Error> {
                $crate::codegen::Value::serialize(self, serializer)
            }
        }

        impl<'__de $(, $($generics)*)?> $crate::codegen::serde::Deserialize<'__de> for $type $(where $($bounds)*)? {
            fn deserialize<__D: $crate::codegen::serde::Deserializer<'__de>>(
                deserializer: __D,
            ) -> $crate::codegen::Result<Self, __D::Error> {
                $crate::codegen::Value::deserialize(deserializer)
            }
        }
    };
}

/// Implements the traits of a message with placeholders, for a type whose declaration contains a mistake. The compiler then reports only
/// the mistake.
#[doc(hidden)]
#[macro_export]
macro_rules! __message_stub {
    ($type:ty $(, [$($generics:tt)*] where [$($bounds:tt)*])?) => {
        impl$(<$($generics)*>)? $crate::codegen::Message for $type $(where $($bounds)*)? {
            fn encode(
                &self,
                _: $crate::codegen::Codec,
                _: &mut $crate::codegen::bytes::BytesMut,
            ) -> $crate::codegen::Result<()> {
                ::core::unreachable!()
            }

            fn decode(
                _: $crate::codegen::Codec,
                _: $crate::codegen::bytes::Bytes,
            ) -> $crate::codegen::Result<Self> {
                ::core::unreachable!()
            }

            fn describe(_: &mut $crate::codegen::Schema) -> $crate::codegen::String {
                ::core::unreachable!()
            }
        }

        impl$(<$($generics)*>)? $crate::codegen::Value for $type $(where $($bounds)*)? {
            const WIRE: $crate::codegen::WireType = $crate::codegen::WireType::LengthDelimited;

            fn is_default(&self) -> ::core::primitive::bool {
                ::core::unreachable!()
            }

            fn put(&self, _: &mut $crate::codegen::Output<'_>) {}

            fn take(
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

            fn serialize<__S: $crate::codegen::serde::Serializer>(
                &self,
                _: __S,
            ) -> $crate::codegen::Result<__S::Ok, __S::Error> {
                ::core::unreachable!()
            }

            fn deserialize<'__de, __D: $crate::codegen::serde::Deserializer<'__de>>(
                _: __D,
            ) -> $crate::codegen::Result<Self, __D::Error> {
                ::core::unreachable!()
            }
        }
    };
}
