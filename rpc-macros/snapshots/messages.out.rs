const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Fields for Greeting {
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
        fn put_fields(&self, out: &mut __rpc::BytesMut) {
            let Self { text: f0, at: f1, old: f2 } = self;
            <String as __rpc::Field>::put(f0, 1, out);
            <u64 as __rpc::Field>::put(f1, 4, out);
            <Option<pb::Old> as __rpc::prost_field::ProstField<_>>::put(f2, 5, out);
        }
        fn take_fields(
            old: __rpc::Option<Self>,
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<Self, __rpc::DecodeError> {
            let (mut f0, mut f1, mut f2) = match old {
                __rpc::Option::Some(Self { text: f0, at: f1, old: f2 }) => {
                    (
                        __rpc::Option::Some(f0),
                        __rpc::Option::Some(f1),
                        __rpc::Option::Some(f2),
                    )
                }
                _ => (__rpc::Option::None, __rpc::Option::None, __rpc::Option::None),
            };
            while let __rpc::Option::Some((tag, wire)) = input.key()? {
                match tag {
                    1 => {
                        <String as __rpc::Field>::take(&mut f0, wire, input)
                            .map_err(|error| error.within("Greeting", "text"))?
                    }
                    4 => {
                        <u64 as __rpc::Field>::take(&mut f1, wire, input)
                            .map_err(|error| error.within("Greeting", "at"))?
                    }
                    5 => {
                        <Option<
                            pb::Old,
                        > as __rpc::prost_field::ProstField<
                            _,
                        >>::take(&mut f2, wire, input)
                            .map_err(|error| error.within("Greeting", "old"))?
                    }
                    _ => input.skip(tag, wire)?,
                }
            }
            __rpc::Result::Ok(Self {
                text: <String as __rpc::Field>::finish(f0, input)?,
                at: <u64 as __rpc::Field>::finish(f1, input)?,
                old: <Option<
                    pb::Old,
                > as __rpc::prost_field::ProstField<_>>::finish(f2, input)?,
            })
        }
    }
    impl __rpc::serial::Serial for Greeting {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            let Self { text: f0, at: f1, old: f2 } = self;
            let mut __out = __out.serialize_struct("Greeting", 3usize)?;
            __rpc::serde::ser::SerializeStruct::serialize_field(
                &mut __out,
                "text",
                &__rpc::serial::FieldOf::<0, Self, _>::new(f0),
            )?;
            __rpc::serde::ser::SerializeStruct::serialize_field(
                &mut __out,
                "at",
                &__rpc::serial::FieldOf::<1, Self, _>::new(f1),
            )?;
            __rpc::serde::ser::SerializeStruct::serialize_field(
                &mut __out,
                "old",
                &__rpc::serial::FieldOf::<2, Self, _>::new(f2),
            )?;
            __rpc::serde::ser::SerializeStruct::end(__out)
        }
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::record::<3, _, _>(__input, "Greeting")
        }
    }
    impl __rpc::serial::HasField<0, String> for Greeting {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &String,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <String as __rpc::Field>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<String, __D::Error> {
            <String as __rpc::Field>::deserialize(__input)
        }
    }
    impl __rpc::serial::HasField<1, u64> for Greeting {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &u64,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <u64 as __rpc::Field>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<u64, __D::Error> {
            <u64 as __rpc::Field>::deserialize(__input)
        }
    }
    impl __rpc::serial::HasField<2, Option<pb::Old>> for Greeting {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &Option<pb::Old>,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <Option<
                pb::Old,
            > as __rpc::prost_field::ProstField<_>>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Option<pb::Old>, __D::Error> {
            <Option<pb::Old> as __rpc::prost_field::ProstField<_>>::deserialize(__input)
        }
    }
    impl __rpc::serial::Record<3> for Greeting {
        const FIELDS: &'static [&'static str] = &["text", "at", "old"];
        #[inline]
        fn from_list<'de, __A: __rpc::serde::de::SeqAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            __rpc::Result::Ok(Self {
                text: __rpc::serial::FieldOf::<
                    0,
                    Self,
                    _,
                >::element(&mut __input, "text")?,
                at: __rpc::serial::FieldOf::<1, Self, _>::element(&mut __input, "at")?,
                old: __rpc::serial::FieldOf::<2, Self, _>::element(&mut __input, "old")?,
            })
        }
        fn from_map<'de, __A: __rpc::serde::de::MapAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            let mut f0 = __rpc::Option::None;
            let mut f1 = __rpc::Option::None;
            let mut f2 = __rpc::Option::None;
            while let __rpc::Option::Some(__key) = __rpc::serial::key::<
                3,
                Self,
                _,
            >(&mut __input)? {
                match __key {
                    0 => {
                        __rpc::serial::FieldOf::<
                            0,
                            Self,
                            _,
                        >::entry(&mut __input, "text", &mut f0)?
                    }
                    1 => {
                        __rpc::serial::FieldOf::<
                            1,
                            Self,
                            _,
                        >::entry(&mut __input, "at", &mut f1)?
                    }
                    2 => {
                        __rpc::serial::FieldOf::<
                            2,
                            Self,
                            _,
                        >::entry(&mut __input, "old", &mut f2)?
                    }
                    _ => __rpc::serial::skip(&mut __input)?,
                }
            }
            __rpc::Result::Ok(Self {
                text: __rpc::serial::present::<_, __A::Error>(f0, "text")?,
                at: __rpc::serial::present::<_, __A::Error>(f1, "at")?,
                old: __rpc::serial::present::<_, __A::Error>(f2, "old")?,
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
        fn put_fields(&self, out: &mut __rpc::BytesMut) {
            match self {
                Self::Started => <() as __rpc::Value>::put_always(&(), 1, out),
                Self::Moved { by: f0, of: f1 } => {
                    __rpc::put_nested(
                        2,
                        out,
                        |out| {
                            <i32 as __rpc::Field>::put(f0, 1, out);
                            <Box<Self> as __rpc::Field>::put(f1, 2, out);
                        },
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
                                    |input| {
                                        let (mut f0, mut f1) = match old {
                                            __rpc::Option::Some(Self::Moved { by: f0, of: f1 }) => {
                                                (__rpc::Option::Some(f0), __rpc::Option::Some(f1))
                                            }
                                            _ => (__rpc::Option::None, __rpc::Option::None),
                                        };
                                        while let __rpc::Option::Some((tag, wire)) = input.key()? {
                                            match tag {
                                                1 => {
                                                    <i32 as __rpc::Field>::take(&mut f0, wire, input)
                                                        .map_err(|error| error.within("Event", "by"))?
                                                }
                                                2 => {
                                                    <Box<Self> as __rpc::Field>::take(&mut f1, wire, input)
                                                        .map_err(|error| error.within("Event", "of"))?
                                                }
                                                _ => input.skip(tag, wire)?,
                                            }
                                        }
                                        __rpc::Result::Ok(Self::Moved {
                                            by: <i32 as __rpc::Field>::finish(f0, input)?,
                                            of: <Box<Self> as __rpc::Field>::finish(f1, input)?,
                                        })
                                    },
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
    impl __rpc::serial::Serial for Event {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            match self {
                Self::Started => __out.serialize_unit_variant("Event", 0, "Started"),
                Self::Moved { by: f0, of: f1 } => {
                    let mut __out = __out
                        .serialize_struct_variant("Event", 1, "Moved", 2usize)?;
                    __rpc::serde::ser::SerializeStructVariant::serialize_field(
                        &mut __out,
                        "by",
                        &__rpc::serial::FieldOf::<0, Self, _>::new(f0),
                    )?;
                    __rpc::serde::ser::SerializeStructVariant::serialize_field(
                        &mut __out,
                        "of",
                        &__rpc::serial::FieldOf::<1, Self, _>::new(f1),
                    )?;
                    __rpc::serde::ser::SerializeStructVariant::end(__out)
                }
                Self::Painted(__value) => {
                    __out
                        .serialize_newtype_variant(
                            "Event",
                            2,
                            "Painted",
                            &__rpc::serial::FieldOf::<3, Self, _>::new(__value),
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
    impl __rpc::serial::HasField<0, i32> for Event {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &i32,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <i32 as __rpc::Field>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<i32, __D::Error> {
            <i32 as __rpc::Field>::deserialize(__input)
        }
    }
    impl __rpc::serial::HasField<1, Box<Self>> for Event {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &Box<Self>,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <Box<Self> as __rpc::Field>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Box<Self>, __D::Error> {
            <Box<Self> as __rpc::Field>::deserialize(__input)
        }
    }
    impl __rpc::serial::Record<2> for Event {
        const FIELDS: &'static [&'static str] = &["by", "of"];
        #[inline]
        fn from_list<'de, __A: __rpc::serde::de::SeqAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            __rpc::Result::Ok(Self::Moved {
                by: __rpc::serial::FieldOf::<0, Self, _>::element(&mut __input, "by")?,
                of: __rpc::serial::FieldOf::<1, Self, _>::element(&mut __input, "of")?,
            })
        }
        fn from_map<'de, __A: __rpc::serde::de::MapAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            let mut f0 = __rpc::Option::None;
            let mut f1 = __rpc::Option::None;
            while let __rpc::Option::Some(__key) = __rpc::serial::key::<
                2,
                Self,
                _,
            >(&mut __input)? {
                match __key {
                    0 => {
                        __rpc::serial::FieldOf::<
                            0,
                            Self,
                            _,
                        >::entry(&mut __input, "by", &mut f0)?
                    }
                    1 => {
                        __rpc::serial::FieldOf::<
                            1,
                            Self,
                            _,
                        >::entry(&mut __input, "of", &mut f1)?
                    }
                    _ => __rpc::serial::skip(&mut __input)?,
                }
            }
            __rpc::Result::Ok(Self::Moved {
                by: __rpc::serial::present::<_, __A::Error>(f0, "by")?,
                of: __rpc::serial::present::<_, __A::Error>(f1, "of")?,
            })
        }
    }
    impl __rpc::serial::HasField<3, Color> for Event {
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
                1 => __rpc::serial::record_variant::<2, _, _>(__input),
                2 => {
                    __rpc::serial::FieldOf::<3, Self, _>::variant(__input)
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
