#[allow(deprecated)]
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __rpc::Fields for OrderV1 {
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
        fn put_fields(&self, out: &mut __rpc::BytesMut) {
            let Self { id: f0, price: f1 } = self;
            <String as __rpc::Field>::put(f0, 1, out);
            <u32 as __rpc::Field>::put(f1, 3, out);
        }
        fn take_fields(
            old: __rpc::Option<Self>,
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<Self, __rpc::DecodeError> {
            let (mut f0, mut f1) = match old {
                __rpc::Option::Some(Self { id: f0, price: f1 }) => {
                    (__rpc::Option::Some(f0), __rpc::Option::Some(f1))
                }
                _ => (__rpc::Option::None, __rpc::Option::None),
            };
            while let __rpc::Option::Some((tag, wire)) = input.key()? {
                match tag {
                    1 => {
                        <String as __rpc::Field>::take(&mut f0, wire, input)
                            .map_err(|error| error.within("OrderV1", "id"))?
                    }
                    3 => {
                        <u32 as __rpc::Field>::take(&mut f1, wire, input)
                            .map_err(|error| error.within("OrderV1", "price"))?
                    }
                    _ => input.skip(tag, wire)?,
                }
            }
            __rpc::Result::Ok(Self {
                id: <String as __rpc::Field>::finish(f0, input)?,
                price: <u32 as __rpc::Field>::finish(f1, input)?,
            })
        }
    }
    impl __rpc::serial::Serial for OrderV1 {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            let Self { id: f0, price: f1 } = self;
            let mut __out = __out.serialize_struct("OrderV1", 2usize)?;
            __rpc::serde::ser::SerializeStruct::serialize_field(
                &mut __out,
                "id",
                &__rpc::serial::FieldOf::<0, Self, _>::new(f0),
            )?;
            __rpc::serde::ser::SerializeStruct::serialize_field(
                &mut __out,
                "price",
                &__rpc::serial::FieldOf::<1, Self, _>::new(f1),
            )?;
            __rpc::serde::ser::SerializeStruct::end(__out)
        }
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::record::<2, _, _>(__input, "OrderV1")
        }
    }
    impl __rpc::serial::HasField<0, String> for OrderV1 {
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
    impl __rpc::serial::HasField<1, u32> for OrderV1 {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &u32,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <u32 as __rpc::Field>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<u32, __D::Error> {
            <u32 as __rpc::Field>::deserialize(__input)
        }
    }
    impl __rpc::serial::Record<2> for OrderV1 {
        const FIELDS: &'static [&'static str] = &["id", "price"];
        #[inline]
        fn from_list<'de, __A: __rpc::serde::de::SeqAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            __rpc::Result::Ok(Self {
                id: __rpc::serial::FieldOf::<0, Self, _>::element(&mut __input, "id")?,
                price: __rpc::serial::FieldOf::<
                    1,
                    Self,
                    _,
                >::element(&mut __input, "price")?,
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
                        >::entry(&mut __input, "id", &mut f0)?
                    }
                    1 => {
                        __rpc::serial::FieldOf::<
                            1,
                            Self,
                            _,
                        >::entry(&mut __input, "price", &mut f1)?
                    }
                    _ => __rpc::serial::skip(&mut __input)?,
                }
            }
            __rpc::Result::Ok(Self {
                id: __rpc::serial::present::<_, __A::Error>(f0, "id")?,
                price: __rpc::serial::present::<_, __A::Error>(f1, "price")?,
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
        fn put_fields(&self, out: &mut __rpc::BytesMut) {
            match self {
                Self::Moved { to: f0 } => {
                    __rpc::put_nested(
                        1,
                        out,
                        |out| {
                            <u32 as __rpc::Field>::put(f0, 2, out);
                        },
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
                                    |input| {
                                        let (mut f0,) = match old {
                                            __rpc::Option::Some(Self::Moved { to: f0 }) => {
                                                (__rpc::Option::Some(f0),)
                                            }
                                            _ => (__rpc::Option::None,),
                                        };
                                        while let __rpc::Option::Some((tag, wire)) = input.key()? {
                                            match tag {
                                                2 => {
                                                    <u32 as __rpc::Field>::take(&mut f0, wire, input)
                                                        .map_err(|error| error.within("Event", "to"))?
                                                }
                                                _ => input.skip(tag, wire)?,
                                            }
                                        }
                                        __rpc::Result::Ok(Self::Moved {
                                            to: <u32 as __rpc::Field>::finish(f0, input)?,
                                        })
                                    },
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
    impl __rpc::serial::Serial for Event {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            match self {
                Self::Moved { to: f0 } => {
                    let mut __out = __out
                        .serialize_struct_variant("Event", 0, "Moved", 1usize)?;
                    __rpc::serde::ser::SerializeStructVariant::serialize_field(
                        &mut __out,
                        "to",
                        &__rpc::serial::FieldOf::<0, Self, _>::new(f0),
                    )?;
                    __rpc::serde::ser::SerializeStructVariant::end(__out)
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
    impl __rpc::serial::HasField<0, u32> for Event {
        #[inline]
        fn write<__S: __rpc::serde::Serializer>(
            __value: &u32,
            __out: __S,
        ) -> __rpc::serial::Written<__S> {
            <u32 as __rpc::Field>::serialize(__value, __out)
        }
        #[inline]
        fn read<'de, __D: __rpc::serde::Deserializer<'de>>(
            __input: __D,
        ) -> __rpc::Result<u32, __D::Error> {
            <u32 as __rpc::Field>::deserialize(__input)
        }
    }
    impl __rpc::serial::Record<1> for Event {
        const FIELDS: &'static [&'static str] = &["to"];
        #[inline]
        fn from_list<'de, __A: __rpc::serde::de::SeqAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            __rpc::Result::Ok(Self::Moved {
                to: __rpc::serial::FieldOf::<0, Self, _>::element(&mut __input, "to")?,
            })
        }
        fn from_map<'de, __A: __rpc::serde::de::MapAccess<'de>>(
            mut __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            let mut f0 = __rpc::Option::None;
            while let __rpc::Option::Some(__key) = __rpc::serial::key::<
                1,
                Self,
                _,
            >(&mut __input)? {
                match __key {
                    0 => {
                        __rpc::serial::FieldOf::<
                            0,
                            Self,
                            _,
                        >::entry(&mut __input, "to", &mut f0)?
                    }
                    _ => __rpc::serial::skip(&mut __input)?,
                }
            }
            __rpc::Result::Ok(Self::Moved {
                to: __rpc::serial::present::<_, __A::Error>(f0, "to")?,
            })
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
                0 => __rpc::serial::record_variant::<1, _, _>(__input),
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
