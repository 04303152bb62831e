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
                        <String as __rpc::Field>::field_type,
                    ),
                    __rpc::FieldInfo::new(
                        "at",
                        "",
                        4,
                        <u64 as __rpc::Field>::field_type,
                    ),
                    __rpc::FieldInfo::new(
                        "old",
                        "",
                        5,
                        <Option<
                            pb::Old,
                        > as __rpc::prost_field::ProstField<_>>::field_type,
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
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            <String as __rpc::Field>::emit_field(&self.text, 1, __sink);
            <u64 as __rpc::Field>::emit_field(&self.at, 4, __sink);
            <Option<
                pb::Old,
            > as __rpc::prost_field::ProstField<_>>::emit_field(&self.old, 5, __sink);
        }
        #[inline]
        fn assemble<'de, __S: __rpc::record::Source<'de>>(
            __old: __rpc::Option<Self>,
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = match __old {
                __rpc::Some(Self { text: f0, at: f1, old: f2 }) => {
                    (__rpc::Some(f0), __rpc::Some(f1), __rpc::Some(f2))
                }
                _ => (__rpc::None, __rpc::None, __rpc::None),
            };
            if __S::HAS_KEYS {
                while let __rpc::Some(__tag) = __S::key(__source) {
                    match __tag {
                        1 => {
                            <String as __rpc::Field>::read_field(
                                &mut __slots.0,
                                __source,
                            )
                        }
                        4 => <u64 as __rpc::Field>::read_field(&mut __slots.1, __source),
                        5 => {
                            <Option<
                                pb::Old,
                            > as __rpc::prost_field::ProstField<
                                _,
                            >>::read_field(&mut __slots.2, __source)
                        }
                        _ => __S::skip(__source),
                    }
                }
            }
            <String as __rpc::Field>::complete_field(&mut __slots.0, __source);
            <u64 as __rpc::Field>::complete_field(&mut __slots.1, __source);
            <Option<
                pb::Old,
            > as __rpc::prost_field::ProstField<
                _,
            >>::complete_field(&mut __slots.2, __source);
            if let __rpc::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self {
                text: __rpc::record::filled(&mut __slots.0),
                at: __rpc::record::filled(&mut __slots.1),
                old: __rpc::record::filled(&mut __slots.2),
            })
        }
    }
    ::blixard_rpc::__message!(Greeting);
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
    ::blixard_rpc::__serde!(Greeting);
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
        fn from_number(number: i32) -> Self {
            match number {
                0 => Self::Red,
                4 => Self::DarkBlue,
                number => Self::Other(number),
            }
        }
    }
    impl __rpc::serial::Serial for Color {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            match self {
                Self::Red => __out.serialize_unit_variant("Color", 0, "Red"),
                Self::DarkBlue => __out.serialize_unit_variant("Color", 1, "DarkBlue"),
                Self::Other(__value) => {
                    __out
                        .serialize_newtype_variant(
                            "Color",
                            2,
                            "Other",
                            &__rpc::serial::FieldOf::<0, Self, _>::new(__value),
                        )
                }
            }
        }
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::variants(__input, "Color")
        }
    }
    impl __rpc::serial::HasField<0, i32> for Color {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &i32,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <i32 as __rpc::Value>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<i32, __D::Error> {
            <i32 as __rpc::Value>::deserialize(__input)
        }
    }
    impl __rpc::serial::Variants for Color {
        const VARIANTS: &'static [&'static str] = &["Red", "DarkBlue", "Other"];
        #[inline]
        fn variant<'de, __A: __rpc::serde::de::VariantAccess<'de>>(
            __position: usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __input.unit_variant().map(|()| Self::Red),
                1 => __input.unit_variant().map(|()| Self::DarkBlue),
                2 => {
                    __rpc::serial::FieldOf::<0, Self, _>::variant(__input)
                        .map(Self::Other)
                }
                _ => __rpc::serial::unknown_variant("Color"),
            }
        }
    }
    ::blixard_rpc::__enumeration!(Color);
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
    ::blixard_rpc::__serde!(Color);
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
                                    <i32 as __rpc::Field>::field_type,
                                ),
                                __rpc::FieldInfo::new(
                                    "of",
                                    "",
                                    2,
                                    <Box<Self> as __rpc::Field>::field_type,
                                ),
                            ],
                        ),
                    ),
                    __rpc::VariantInfo::new(
                        "Painted",
                        "painted",
                        "",
                        7,
                        __rpc::VariantPayload::Value(<Color as __rpc::Value>::value_type),
                    ),
                ],
                unknown: __rpc::Option::Some(3usize),
            },
        );
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(0, 7)];
        fn put_fields(&self, out: &mut __rpc::BytesMut) {
            match self {
                Self::Started => <() as __rpc::Value>::put_always(&(), 1, out),
                Self::Moved { .. } => {
                    __rpc::put_nested(
                        2,
                        out,
                        |out| __rpc::record::put::<2, _>(self, out),
                    )
                }
                Self::Painted(f0) => <Color as __rpc::Value>::put_always(f0, 7, out),
                Self::Unknown => {}
            }
        }
        fn take_fields(
            old: __rpc::Option<Self>,
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<Self, __rpc::DecodeError> {
            let mut slot = old;
            while let __rpc::Option::Some((tag, wire)) = input.key()? {
                match tag {
                    1 => {
                        <() as __rpc::Value>::take_checked(
                                &mut __rpc::Option::None,
                                wire,
                                input,
                            )
                            .map_err(|error| error.within("Event", "started"))?;
                        slot = __rpc::Option::Some(Self::Started);
                    }
                    2 => {
                        let old = slot.take();
                        slot = __rpc::Option::Some(
                            input
                                .message(
                                    wire,
                                    |input| __rpc::record::take::<2, _>(old, input),
                                )
                                .map_err(|error| error.within("Event", "moved"))?,
                        );
                    }
                    7 => {
                        let mut f0 = match slot.take() {
                            __rpc::Option::Some(Self::Painted(f0)) => {
                                __rpc::Option::Some(f0)
                            }
                            _ => __rpc::Option::None,
                        };
                        <Color as __rpc::Value>::take_checked(&mut f0, wire, input)
                            .map_err(|error| error.within("Event", "painted"))?;
                        slot = f0.map(Self::Painted);
                    }
                    _ => input.skip(tag, wire)?,
                }
            }
            match slot {
                __rpc::Option::Some(value) => __rpc::Result::Ok(value),
                __rpc::Option::None => __rpc::Result::Ok(Self::Unknown),
            }
        }
    }
    impl __rpc::record::Record<2> for Event {
        const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
            name: "Event",
            fields: &["by", "of"],
            tags: &[1, 2],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            if let __rpc::Some(Self::Moved { by: f0, of: f1 }) = __rpc::Some(self) {
                <i32 as __rpc::Field>::emit_field(f0, 1, __sink);
                <Box<Self> as __rpc::Field>::emit_field(f1, 2, __sink);
            }
        }
        #[inline]
        fn assemble<'de, __S: __rpc::record::Source<'de>>(
            __old: __rpc::Option<Self>,
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = match __old {
                __rpc::Some(Self::Moved { by: f0, of: f1 }) => {
                    (__rpc::Some(f0), __rpc::Some(f1))
                }
                _ => (__rpc::None, __rpc::None),
            };
            if __S::HAS_KEYS {
                while let __rpc::Some(__tag) = __S::key(__source) {
                    match __tag {
                        1 => <i32 as __rpc::Field>::read_field(&mut __slots.0, __source),
                        2 => {
                            <Box<
                                Self,
                            > as __rpc::Field>::read_field(&mut __slots.1, __source)
                        }
                        _ => __S::skip(__source),
                    }
                }
            }
            <i32 as __rpc::Field>::complete_field(&mut __slots.0, __source);
            <Box<Self> as __rpc::Field>::complete_field(&mut __slots.1, __source);
            if let __rpc::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self::Moved {
                by: __rpc::record::filled(&mut __slots.0),
                of: __rpc::record::filled(&mut __slots.1),
            })
        }
    }
    impl __rpc::serial::Serial for Event {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            match self {
                Self::Started => __out.serialize_unit_variant("Event", 0, "Started"),
                Self::Moved { .. } => {
                    __rpc::record::write_variant::<2, _, _>(self, 1, "Moved", __out)
                }
                Self::Painted(__value) => {
                    __out
                        .serialize_newtype_variant(
                            "Event",
                            2,
                            "Painted",
                            &__rpc::serial::FieldOf::<0, Self, _>::new(__value),
                        )
                }
                Self::Unknown => __out.serialize_unit_variant("Event", 3, "Unknown"),
            }
        }
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::variants(__input, "Event")
        }
    }
    impl __rpc::serial::HasField<0, Color> for Event {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &Color,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <Color as __rpc::Value>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Color, __D::Error> {
            <Color as __rpc::Value>::deserialize(__input)
        }
    }
    impl __rpc::serial::Variants for Event {
        const VARIANTS: &'static [&'static str] = &[
            "Started",
            "Moved",
            "Painted",
            "Unknown",
        ];
        #[inline]
        fn variant<'de, __A: __rpc::serde::de::VariantAccess<'de>>(
            __position: usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __input.unit_variant().map(|()| Self::Started),
                1 => __rpc::record::read_variant::<2, _, _>(__input),
                2 => {
                    __rpc::serial::FieldOf::<0, Self, _>::variant(__input)
                        .map(Self::Painted)
                }
                3 => __input.unit_variant().map(|()| Self::Unknown),
                _ => __rpc::serial::unknown_variant("Event"),
            }
        }
    }
    ::blixard_rpc::__message!(Event);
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
    ::blixard_rpc::__serde!(Event);
};
::blixard_rpc::__newtype!(Key, String);
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
/// Key.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key(pub String);
const _: () = {
    ::blixard_rpc::__serde!(Key);
    impl ::blixard_rpc::codegen::Key for Key {}
};
::blixard_rpc::__field!(Keys, Vec < Key >);
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
struct Keys(Vec<Key>);
const _: () = {
    ::blixard_rpc::__serde!(Keys);
};
