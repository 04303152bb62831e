const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Struct for Greeting {
        const INFO: &'static __rpc::TypeInfo = &__rpc::TypeInfo::new(
            "Greeting",
            "Greeting.",
            __rpc::TypeBody::Message(
                &[
                    __rpc::FieldInfo::new(
                        "text",
                        "Text of the greeting.",
                        1,
                        <String as __rpc::Sendable>::field_type,
                    ),
                    __rpc::FieldInfo::new(
                        "at",
                        "",
                        4,
                        <u64 as __rpc::Sendable>::field_type,
                    ),
                    __rpc::FieldInfo::new(
                        "old",
                        "",
                        5,
                        <Option<pb::Old> as __rpc::Sendable<__rpc::Prost<_>>>::field_type,
                    ),
                ],
            ),
        );
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(0, 4)];
    }
    impl __rpc::record::Record<0> for Greeting {
        const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
            name: "Greeting",
            fields: &["text", "at", "old"],
            tags: &[1, 4, 5],
            may_be_missing: &[],
            former_names: &[],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            <String as __rpc::Sendable>::emit_field(&self.text, 1, __sink);
            <u64 as __rpc::Sendable>::emit_field(&self.at, 4, __sink);
            <Option<
                pb::Old,
            > as __rpc::Sendable<__rpc::Prost<_>>>::emit_field(&self.old, 5, __sink);
        }
        #[inline]
        fn assemble<'__de, __S: __rpc::record::Source<'__de>>(
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = (
                ::core::option::Option::None,
                ::core::option::Option::None,
                ::core::option::Option::None,
            );
            if __S::HAS_KEYS {
                while let ::core::option::Option::Some(__tag) = __S::key(__source) {
                    match __tag {
                        1 => {
                            <String as __rpc::Sendable>::read_field(
                                &mut __slots.0,
                                __source,
                            )
                        }
                        4 => {
                            <u64 as __rpc::Sendable>::read_field(
                                &mut __slots.1,
                                __source,
                            )
                        }
                        5 => {
                            <Option<
                                pb::Old,
                            > as __rpc::Sendable<
                                __rpc::Prost<_>,
                            >>::read_field(&mut __slots.2, __source)
                        }
                        _ => __S::skip(__source),
                    }
                }
            }
            <String as __rpc::Sendable>::complete_field(&mut __slots.0, __source);
            <u64 as __rpc::Sendable>::complete_field(&mut __slots.1, __source);
            <Option<
                pb::Old,
            > as __rpc::Sendable<
                __rpc::Prost<_>,
            >>::complete_field(&mut __slots.2, __source);
            if let ::core::option::Option::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self {
                text: __rpc::record::filled(&mut __slots.0),
                at: __rpc::record::filled(&mut __slots.1),
                old: __rpc::record::filled(&mut __slots.2),
            })
        }
        #[inline]
        fn merge(
            &mut self,
            __tag: ::core::primitive::u32,
            __wire: __rpc::WireType,
            __input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<(), __rpc::DecodeError> {
            match __tag {
                1 => {
                    return <String as __rpc::Sendable>::merge_field(
                        &mut self.text,
                        __wire,
                        __input,
                    );
                }
                4 => {
                    return <u64 as __rpc::Sendable>::merge_field(
                        &mut self.at,
                        __wire,
                        __input,
                    );
                }
                5 => {
                    return <Option<
                        pb::Old,
                    > as __rpc::Sendable<
                        __rpc::Prost<_>,
                    >>::merge_field(&mut self.old, __wire, __input);
                }
                _ => {}
            }
            __input.skip(__tag, __wire)
        }
    }
    ::blixard_rpc::__nested!(Greeting);
    ::blixard_rpc::__message!(FIELDS : Greeting);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
/// Greeting.
#[derive(Clone, Debug)]
pub struct Greeting {
    /// Text of the greeting.
    pub text: String,
    #[tag(4)]
    pub at: u64,
    #[prost]
    old: Option<pb::Old>,
}
const _: () = {
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(
        Greeting
    );
};
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Numbered for Color {
        const INFO: &'static __rpc::TypeInfo = &__rpc::TypeInfo::new(
            "Color",
            "Color.",
            __rpc::TypeBody::Enum {
                numbers: &[
                    __rpc::NumberInfo::new("COLOR_RED", "", 0),
                    __rpc::NumberInfo::new("COLOR_DARK_BLUE", "", 4),
                ],
                unknown: 2usize,
            },
        );
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(0, 4)];
        fn number(&self) -> i32 {
            match self {
                Self::Red => 0,
                Self::DarkBlue => 4,
                Self::Other(number) => *number,
            }
        }
        fn from_number(number: i32) -> ::core::option::Option<Self> {
            match number {
                0 => ::core::option::Option::Some(Self::Red),
                4 => ::core::option::Option::Some(Self::DarkBlue),
                _ => ::core::option::Option::Some(Self::Other(number)),
            }
        }
    }
    impl __rpc::serial::Serial for Color {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::Result<__S::Ok, __S::Error> {
            match self {
                Self::Red => __out.serialize_unit_variant("Color", 0, "Red"),
                Self::DarkBlue => __out.serialize_unit_variant("Color", 1, "DarkBlue"),
                Self::Other(__value) => {
                    <i32 as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::write_variant(__value, ("Color", 2, "Other"), __out)
                }
            }
        }
        fn read<'__de, __D: __rpc::serde::Deserializer<'__de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::Variants::read_enum(__input, "Color")
        }
    }
    impl __rpc::serial::Variants for Color {
        const VARIANTS: &'static [&'static ::core::primitive::str] = &[
            "Red",
            "DarkBlue",
            "Other",
        ];
        fn unknown() -> ::core::option::Option<Self> {
            ::core::option::Option::Some(Self::Other(-2_147_483_648))
        }
        #[inline]
        fn variant<'__de, __A: __rpc::serde::de::VariantAccess<'__de>>(
            __position: ::core::primitive::usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __input.unit_variant().map(|()| Self::Red),
                1 => __input.unit_variant().map(|()| Self::DarkBlue),
                2 => {
                    <i32 as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::read_variant(__input)
                        .map(Self::Other)
                }
                _ => __rpc::serial::Variants::no_variant("Color"),
            }
        }
    }
    ::blixard_rpc::__enumeration!(Color);
    ::blixard_rpc::__message!(PLAIN : Color);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
/// Color.
#[repr(i32)]
enum Color {
    Red,
    DarkBlue = 4,
    #[unknown]
    Other(i32),
}
const _: () = {
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(Color);
};
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Fields for Event {
        const INFO: &'static __rpc::TypeInfo = &__rpc::TypeInfo::new(
            "Event",
            "",
            __rpc::TypeBody::Oneof {
                name: "kind",
                variants: &[
                    __rpc::VariantInfo::new(
                        "Started",
                        "started",
                        "",
                        1,
                        __rpc::VariantPayload::Value(<() as __rpc::Value>::value_type),
                    ),
                    __rpc::VariantInfo::new(
                        "Moved",
                        "moved",
                        "",
                        2,
                        __rpc::VariantPayload::Fields(
                            &[
                                __rpc::FieldInfo::new(
                                    "by",
                                    "",
                                    1,
                                    <i32 as __rpc::Sendable>::field_type,
                                ),
                                __rpc::FieldInfo::new(
                                    "of",
                                    "",
                                    2,
                                    <Box<Self> as __rpc::Sendable>::field_type,
                                ),
                            ],
                        ),
                    ),
                    __rpc::VariantInfo::new(
                        "Painted",
                        "painted",
                        "",
                        7,
                        __rpc::VariantPayload::Value(|schema| {
                            <Color as __rpc::Sendable<
                                __rpc::Way<{ __rpc::PRESENT }>,
                            >>::field_type(schema)
                                .value()
                        }),
                    ),
                ],
                unknown: ::core::option::Option::Some(3usize),
            },
        );
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(0, 7)];
        fn put_fields(&self, out: &mut __rpc::Output<'_>) {
            match self {
                Self::Started => <() as __rpc::Value>::put_always(&(), 1, out),
                Self::Moved { .. } => __rpc::record::Variant::<2>::put(self, out),
                Self::Painted(f0) => {
                    <Color as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::emit_field(f0, 7, out)
                }
                Self::Unknown => {}
            }
        }
        fn take_fields(
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<Self, __rpc::DecodeError> {
            match __rpc::Choice::take_choice(input)? {
                ::core::option::Option::Some(value) => __rpc::Result::Ok(value),
                ::core::option::Option::None => __rpc::Result::Ok(Self::Unknown),
            }
        }
        #[inline]
        fn merge_fields(
            &mut self,
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<(), __rpc::DecodeError> {
            __rpc::Choice::merge_choice(self, input)
        }
    }
    impl __rpc::Choice for Event {
        fn take_variant(
            old: ::core::option::Option<&mut Self>,
            tag: ::core::primitive::u32,
            wire: __rpc::WireType,
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<::core::option::Option<Self>, __rpc::DecodeError> {
            let field;
            let taken = match tag {
                1 => {
                    field = "started";
                    <() as __rpc::Value>::take_as_field(wire, input)
                        .map(|()| ::core::option::Option::Some(Self::Started))
                }
                2 => {
                    field = "moved";
                    __rpc::record::Variant::<
                        2,
                    >::take(
                        match old {
                            ::core::option::Option::Some(Self::Moved { .. }) => old,
                            _ => ::core::option::Option::None,
                        },
                        wire,
                        input,
                    )
                }
                7 => {
                    field = "painted";
                    match old {
                        ::core::option::Option::Some(Self::Painted(f0)) => {
                            __rpc::Choice::unchanged(
                                <Color as __rpc::Sendable<
                                    __rpc::Way<{ __rpc::PRESENT }>,
                                >>::merge_field(f0, wire, input),
                            )
                        }
                        _ => {
                            <Color as __rpc::Sendable<
                                __rpc::Way<{ __rpc::PRESENT }>,
                            >>::take_field(wire, input)
                                .map(|f0| ::core::option::Option::Some(Self::Painted(f0)))
                        }
                    }
                }
                _ => return __rpc::Choice::unchanged(input.skip(tag, wire)),
            };
            taken.map_err(|error| error.within("Event", field))
        }
    }
    impl __rpc::record::Record<2> for Event {
        const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
            name: "Event",
            fields: &["by", "of"],
            tags: &[1, 2],
            may_be_missing: &[],
            former_names: &[],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            if let ::core::option::Option::Some(Self::Moved { by: f0, of: f1 }) = ::core::option::Option::Some(
                self,
            ) {
                <i32 as __rpc::Sendable>::emit_field(f0, 1, __sink);
                <Box<Self> as __rpc::Sendable>::emit_field(f1, 2, __sink);
            }
        }
        #[inline]
        fn assemble<'__de, __S: __rpc::record::Source<'__de>>(
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = (
                ::core::option::Option::None,
                ::core::option::Option::None,
            );
            if __S::HAS_KEYS {
                while let ::core::option::Option::Some(__tag) = __S::key(__source) {
                    match __tag {
                        1 => {
                            <i32 as __rpc::Sendable>::read_field(
                                &mut __slots.0,
                                __source,
                            )
                        }
                        2 => {
                            <Box<
                                Self,
                            > as __rpc::Sendable>::read_field(&mut __slots.1, __source)
                        }
                        _ => __S::skip(__source),
                    }
                }
            }
            <i32 as __rpc::Sendable>::complete_field(&mut __slots.0, __source);
            <Box<Self> as __rpc::Sendable>::complete_field(&mut __slots.1, __source);
            if let ::core::option::Option::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self::Moved {
                by: __rpc::record::filled(&mut __slots.0),
                of: __rpc::record::filled(&mut __slots.1),
            })
        }
        #[inline]
        fn merge(
            &mut self,
            __tag: ::core::primitive::u32,
            __wire: __rpc::WireType,
            __input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<(), __rpc::DecodeError> {
            if let ::core::option::Option::Some(Self::Moved { by: f0, of: f1 }) = ::core::option::Option::Some(
                self,
            ) {
                match __tag {
                    1 => {
                        return <i32 as __rpc::Sendable>::merge_field(f0, __wire, __input);
                    }
                    2 => {
                        return <Box<
                            Self,
                        > as __rpc::Sendable>::merge_field(f1, __wire, __input);
                    }
                    _ => {}
                }
            }
            __input.skip(__tag, __wire)
        }
    }
    impl __rpc::serial::Serial for Event {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::Result<__S::Ok, __S::Error> {
            match self {
                Self::Started => __out.serialize_unit_variant("Event", 0, "Started"),
                Self::Moved { .. } => {
                    __rpc::record::Variant::<2>::write(self, 1, "Moved", __out)
                }
                Self::Painted(__value) => {
                    <Color as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::write_variant(__value, ("Event", 2, "Painted"), __out)
                }
                Self::Unknown => __out.serialize_unit_variant("Event", 3, "Unknown"),
            }
        }
        fn read<'__de, __D: __rpc::serde::Deserializer<'__de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::Variants::read_enum(__input, "Event")
        }
    }
    impl __rpc::serial::Variants for Event {
        const VARIANTS: &'static [&'static ::core::primitive::str] = &[
            "Started",
            "Moved",
            "Painted",
            "Unknown",
        ];
        fn unknown() -> ::core::option::Option<Self> {
            ::core::option::Option::Some(Self::Unknown)
        }
        #[inline]
        fn variant<'__de, __A: __rpc::serde::de::VariantAccess<'__de>>(
            __position: ::core::primitive::usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __input.unit_variant().map(|()| Self::Started),
                1 => __rpc::record::Variant::<2>::read(__input),
                2 => {
                    <Color as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::read_variant(__input)
                        .map(Self::Painted)
                }
                3 => __input.unit_variant().map(|()| Self::Unknown),
                _ => __rpc::serial::Variants::no_variant("Event"),
            }
        }
    }
    ::blixard_rpc::__nested!(Event);
    ::blixard_rpc::__message!(FIELDS : Event);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
enum Event {
    Started,
    Moved { by: i32, of: Box<Self> },
    #[tag(7)]
    Painted(Color),
    #[unknown]
    Unknown,
}
const _: () = {
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(Event);
};
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    ::blixard_rpc::__newtype!(Key, String, false, aligned);
    ::blixard_rpc::__message!(PLAIN : Key);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
/// Key.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(pub String);
const _: () = {
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(Key);
};
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    ::blixard_rpc::__newtype!(Keys, Vec < Key >, true, aligned);
    ::blixard_rpc::__message!(PLAIN : Keys);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
struct Keys(Vec<Key>);
const _: () = {
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(Keys);
};
