#[allow(deprecated)]
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Struct for OrderV1 {
        const INFO: &'static __rpc::TypeInfo = &__rpc::TypeInfo::new(
                "Order",
                "Message with removed fields.",
                __rpc::TypeBody::Message(
                    &[
                        __rpc::FieldInfo::new(
                            "id",
                            "",
                            1,
                            <String as __rpc::Field>::field_type,
                        ),
                        __rpc::FieldInfo::new(
                                "price",
                                "",
                                3,
                                <u32 as __rpc::Field>::field_type,
                            )
                            .deprecated(),
                    ],
                ),
            )
            .reserved(&[(2, 2), (5, 7)], &["note"]);
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(0, 3)];
    }
    impl __rpc::record::Record<0> for OrderV1 {
        const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
            name: "OrderV1",
            fields: &["id", "price"],
            tags: &[1, 3],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            <String as __rpc::Field>::emit_field(&self.id, 1, __sink);
            <u32 as __rpc::Field>::emit_field(&self.price, 3, __sink);
        }
        #[inline]
        fn assemble<'de, __S: __rpc::record::Source<'de>>(
            __old: __rpc::Option<Self>,
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = match __old {
                __rpc::Some(Self { id: f0, price: f1 }) => {
                    (__rpc::Some(f0), __rpc::Some(f1))
                }
                _ => (__rpc::None, __rpc::None),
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
                        3 => <u32 as __rpc::Field>::read_field(&mut __slots.1, __source),
                        _ => __S::skip(__source),
                    }
                }
            }
            <String as __rpc::Field>::complete_field(&mut __slots.0, __source);
            <u32 as __rpc::Field>::complete_field(&mut __slots.1, __source);
            if let __rpc::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self {
                id: __rpc::record::filled(&mut __slots.0),
                price: __rpc::record::filled(&mut __slots.1),
            })
        }
    }
    ::blixard_rpc::__message!(OrderV1);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
/// Message with removed fields.
#[proto_name("Order")]
#[reserved(2, 5..= 7, "note")]
pub struct OrderV1 {
    pub id: String,
    #[deprecated]
    #[tag(3)]
    pub price: u32,
}
const _: () = {
    ::blixard_rpc::__serde!(OrderV1);
};
#[allow(deprecated)]
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Numbered for State {
        const INFO: &'static __rpc::TypeInfo = &__rpc::TypeInfo::new(
                "State",
                "",
                __rpc::TypeBody::Enum {
                    numbers: &[
                        __rpc::NumberInfo::new("STATE_OPEN", "", 0),
                        __rpc::NumberInfo::new("STATE_SENT", "", 2).deprecated(),
                    ],
                    unknown: 2usize,
                },
            )
            .reserved(&[(1, 1), (-5, -3)], &["STATE_PAID"])
            .deprecated();
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(0, 2)];
        fn number(&self) -> i32 {
            match self {
                Self::Open => 0,
                Self::Sent => 2,
                Self::Other(number) => *number,
            }
        }
        fn from_number(number: i32) -> Self {
            match number {
                0 => Self::Open,
                2 => Self::Sent,
                number => Self::Other(number),
            }
        }
    }
    impl __rpc::serial::Serial for State {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            match self {
                Self::Open => __out.serialize_unit_variant("State", 0, "Open"),
                Self::Sent => __out.serialize_unit_variant("State", 1, "Sent"),
                Self::Other(__value) => {
                    __out
                        .serialize_newtype_variant(
                            "State",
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
            __rpc::serial::variants(__input, "State")
        }
    }
    impl __rpc::serial::HasField<0, i32> for State {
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
    impl __rpc::serial::Variants for State {
        const VARIANTS: &'static [&'static str] = &["Open", "Sent", "Other"];
        #[inline]
        fn variant<'de, __A: __rpc::serde::de::VariantAccess<'de>>(
            __position: usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __input.unit_variant().map(|()| Self::Open),
                1 => __input.unit_variant().map(|()| Self::Sent),
                2 => {
                    __rpc::serial::FieldOf::<0, Self, _>::variant(__input)
                        .map(Self::Other)
                }
                _ => __rpc::serial::unknown_variant("State"),
            }
        }
    }
    ::blixard_rpc::__enumeration!(State);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
#[deprecated = "ask for the order"]
#[reserved(1, -5..= -3, "STATE_PAID")]
#[repr(i32)]
pub enum State {
    Open,
    #[deprecated]
    Sent = 2,
    #[unknown]
    Other(i32),
}
#[allow(deprecated)]
const _: () = {
    ::blixard_rpc::__serde!(State);
};
#[allow(deprecated)]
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
                            "Moved",
                            "moved",
                            "",
                            1,
                            __rpc::VariantPayload::Fields(
                                &[
                                    __rpc::FieldInfo::new(
                                        "to",
                                        "",
                                        2,
                                        <u32 as __rpc::Field>::field_type,
                                    ),
                                ],
                            ),
                        )
                        .reserved(&[(1, 1)], &["by"]),
                    __rpc::VariantInfo::new(
                            "Lost",
                            "lost",
                            "",
                            2,
                            __rpc::VariantPayload::Value(
                                <() as __rpc::Value>::value_type,
                            ),
                        )
                        .deprecated(),
                ],
                unknown: __rpc::Option::None,
            },
        );
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(1, 2)];
        fn put_fields(&self, out: &mut __rpc::BytesMut) {
            match self {
                Self::Moved { .. } => {
                    __rpc::put_nested(
                        1,
                        out,
                        |out| __rpc::record::put::<1, _>(self, out),
                    )
                }
                Self::Lost => <() as __rpc::Value>::put_always(&(), 2, out),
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
                        let old = slot.take();
                        slot = __rpc::Option::Some(
                            input
                                .message(
                                    wire,
                                    |input| __rpc::record::take::<1, _>(old, input),
                                )
                                .map_err(|error| error.within("Event", "moved"))?,
                        );
                    }
                    2 => {
                        <() as __rpc::Value>::take_checked(
                                &mut __rpc::Option::None,
                                wire,
                                input,
                            )
                            .map_err(|error| error.within("Event", "lost"))?;
                        slot = __rpc::Option::Some(Self::Lost);
                    }
                    _ => input.skip(tag, wire)?,
                }
            }
            match slot {
                __rpc::Option::Some(value) => __rpc::Result::Ok(value),
                __rpc::Option::None => {
                    __rpc::Result::Err(__rpc::DecodeError::unset("Event"))
                }
            }
        }
    }
    impl __rpc::record::Record<1> for Event {
        const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
            name: "Event",
            fields: &["to"],
            tags: &[2],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            if let __rpc::Some(Self::Moved { to: f0 }) = __rpc::Some(self) {
                <u32 as __rpc::Field>::emit_field(f0, 2, __sink);
            }
        }
        #[inline]
        fn assemble<'de, __S: __rpc::record::Source<'de>>(
            __old: __rpc::Option<Self>,
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = match __old {
                __rpc::Some(Self::Moved { to: f0 }) => (__rpc::Some(f0),),
                _ => (__rpc::None,),
            };
            if __S::HAS_KEYS {
                while let __rpc::Some(__tag) = __S::key(__source) {
                    match __tag {
                        2 => <u32 as __rpc::Field>::read_field(&mut __slots.0, __source),
                        _ => __S::skip(__source),
                    }
                }
            }
            <u32 as __rpc::Field>::complete_field(&mut __slots.0, __source);
            if let __rpc::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self::Moved {
                to: __rpc::record::filled(&mut __slots.0),
            })
        }
    }
    impl __rpc::serial::Serial for Event {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            match self {
                Self::Moved { .. } => {
                    __rpc::record::write_variant::<1, _, _>(self, 0, "Moved", __out)
                }
                Self::Lost => __out.serialize_unit_variant("Event", 1, "Lost"),
            }
        }
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::variants(__input, "Event")
        }
    }
    impl __rpc::serial::Variants for Event {
        const VARIANTS: &'static [&'static str] = &["Moved", "Lost"];
        #[inline]
        fn variant<'de, __A: __rpc::serde::de::VariantAccess<'de>>(
            __position: usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __rpc::record::read_variant::<1, _, _>(__input),
                1 => __input.unit_variant().map(|()| Self::Lost),
                _ => __rpc::serial::unknown_variant("Event"),
            }
        }
    }
    ::blixard_rpc::__message!(Event);
};
#[derive(::blixard_rpc::Message)]
#[message_runtime(crate = ::blixard_rpc)]
enum Event {
    #[reserved(1, "by")]
    Moved { #[tag(2)] to: u32 },
    #[deprecated]
    Lost,
}
const _: () = {
    ::blixard_rpc::__serde!(Event);
};
