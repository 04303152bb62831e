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
                            <String as __rpc::Sendable>::field_type,
                        ),
                        __rpc::FieldInfo::new(
                                "price",
                                "",
                                3,
                                <u32 as __rpc::Sendable>::field_type,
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
            may_be_missing: &[],
            former_names: &[],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            <String as __rpc::Sendable>::emit_field(&self.id, 1, __sink);
            <u32 as __rpc::Sendable>::emit_field(&self.price, 3, __sink);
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
                            <String as __rpc::Sendable>::read_field(
                                &mut __slots.0,
                                __source,
                            )
                        }
                        3 => {
                            <u32 as __rpc::Sendable>::read_field(
                                &mut __slots.1,
                                __source,
                            )
                        }
                        _ => __S::skip(__source),
                    }
                }
            }
            <String as __rpc::Sendable>::complete_field(&mut __slots.0, __source);
            <u32 as __rpc::Sendable>::complete_field(&mut __slots.1, __source);
            if let ::core::option::Option::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self {
                id: __rpc::record::filled(&mut __slots.0),
                price: __rpc::record::filled(&mut __slots.1),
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
                        &mut self.id,
                        __wire,
                        __input,
                    );
                }
                3 => {
                    return <u32 as __rpc::Sendable>::merge_field(
                        &mut self.price,
                        __wire,
                        __input,
                    );
                }
                _ => {}
            }
            __input.skip(__tag, __wire)
        }
    }
    ::blixard_rpc::__nested!(OrderV1);
    ::blixard_rpc::__message!(FIELDS : OrderV1);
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
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(
        OrderV1
    );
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
        fn from_number(number: i32) -> ::core::option::Option<Self> {
            match number {
                0 => ::core::option::Option::Some(Self::Open),
                2 => ::core::option::Option::Some(Self::Sent),
                _ => ::core::option::Option::Some(Self::Other(number)),
            }
        }
    }
    impl __rpc::serial::Serial for State {
        fn write<__S: __rpc::serde::Serializer>(
            &self,
            __out: __S,
        ) -> __rpc::Result<__S::Ok, __S::Error> {
            match self {
                Self::Open => __out.serialize_unit_variant("State", 0, "Open"),
                Self::Sent => __out.serialize_unit_variant("State", 1, "Sent"),
                Self::Other(__value) => {
                    <i32 as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::write_variant(__value, ("State", 2, "Other"), __out)
                }
            }
        }
        fn read<'__de, __D: __rpc::serde::Deserializer<'__de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::Variants::read_enum(__input, "State")
        }
    }
    impl __rpc::serial::Variants for State {
        const VARIANTS: &'static [&'static ::core::primitive::str] = &[
            "Open",
            "Sent",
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
                0 => __input.unit_variant().map(|()| Self::Open),
                1 => __input.unit_variant().map(|()| Self::Sent),
                2 => {
                    <i32 as __rpc::Sendable<
                        __rpc::Way<{ __rpc::PRESENT }>,
                    >>::read_variant(__input)
                        .map(Self::Other)
                }
                _ => __rpc::serial::Variants::no_variant("State"),
            }
        }
    }
    ::blixard_rpc::__enumeration!(State);
    ::blixard_rpc::__message!(PLAIN : State);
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
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(State);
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
                                        <u32 as __rpc::Sendable>::field_type,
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
                unknown: ::core::option::Option::None,
            },
        );
        const NOTES: &'static [__rpc::Note] = &[__rpc::Note::Chosen(1, 2)];
        fn put_fields(&self, out: &mut __rpc::Output<'_>) {
            match self {
                Self::Moved { .. } => __rpc::record::Variant::<1>::put(self, out),
                Self::Lost => <() as __rpc::Value>::put_always(&(), 2, out),
            }
        }
        fn take_fields(
            input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<Self, __rpc::DecodeError> {
            match __rpc::Choice::take_choice(input)? {
                ::core::option::Option::Some(value) => __rpc::Result::Ok(value),
                ::core::option::Option::None => {
                    __rpc::Result::Err(__rpc::DecodeError::unset("Event"))
                }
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
                    field = "moved";
                    __rpc::record::Variant::<
                        1,
                    >::take(
                        match old {
                            ::core::option::Option::Some(Self::Moved { .. }) => old,
                            _ => ::core::option::Option::None,
                        },
                        wire,
                        input,
                    )
                }
                2 => {
                    field = "lost";
                    <() as __rpc::Value>::take_as_field(wire, input)
                        .map(|()| ::core::option::Option::Some(Self::Lost))
                }
                _ => return __rpc::Choice::unchanged(input.skip(tag, wire)),
            };
            taken.map_err(|error| error.within("Event", field))
        }
    }
    impl __rpc::record::Record<1> for Event {
        const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
            name: "Event",
            fields: &["to"],
            tags: &[2],
            may_be_missing: &[],
            former_names: &[],
        };
        fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
            if let ::core::option::Option::Some(Self::Moved { to: f0 }) = ::core::option::Option::Some(
                self,
            ) {
                <u32 as __rpc::Sendable>::emit_field(f0, 2, __sink);
            }
        }
        #[inline]
        fn assemble<'__de, __S: __rpc::record::Source<'__de>>(
            __source: &mut __S,
        ) -> __rpc::Result<Self, __S::Error> {
            let mut __slots = (::core::option::Option::None,);
            if __S::HAS_KEYS {
                while let ::core::option::Option::Some(__tag) = __S::key(__source) {
                    match __tag {
                        2 => {
                            <u32 as __rpc::Sendable>::read_field(
                                &mut __slots.0,
                                __source,
                            )
                        }
                        _ => __S::skip(__source),
                    }
                }
            }
            <u32 as __rpc::Sendable>::complete_field(&mut __slots.0, __source);
            if let ::core::option::Option::Some(__error) = __S::error(__source) {
                return __rpc::Result::Err(__error);
            }
            __rpc::Result::Ok(Self::Moved {
                to: __rpc::record::filled(&mut __slots.0),
            })
        }
        #[inline]
        fn merge(
            &mut self,
            __tag: ::core::primitive::u32,
            __wire: __rpc::WireType,
            __input: &mut __rpc::Input<'_>,
        ) -> __rpc::Result<(), __rpc::DecodeError> {
            if let ::core::option::Option::Some(Self::Moved { to: f0 }) = ::core::option::Option::Some(
                self,
            ) {
                match __tag {
                    2 => {
                        return <u32 as __rpc::Sendable>::merge_field(f0, __wire, __input);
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
                Self::Moved { .. } => {
                    __rpc::record::Variant::<1>::write(self, 0, "Moved", __out)
                }
                Self::Lost => __out.serialize_unit_variant("Event", 1, "Lost"),
            }
        }
        fn read<'__de, __D: __rpc::serde::Deserializer<'__de>>(
            __input: __D,
        ) -> __rpc::Result<Self, __D::Error> {
            __rpc::serial::Variants::read_enum(__input, "Event")
        }
    }
    impl __rpc::serial::Variants for Event {
        const VARIANTS: &'static [&'static ::core::primitive::str] = &["Moved", "Lost"];
        #[inline]
        fn variant<'__de, __A: __rpc::serde::de::VariantAccess<'__de>>(
            __position: ::core::primitive::usize,
            __input: __A,
        ) -> __rpc::Result<Self, __A::Error> {
            match __position {
                0 => __rpc::record::Variant::<1>::read(__input),
                1 => __input.unit_variant().map(|()| Self::Lost),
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
    #[reserved(1, "by")]
    Moved { #[tag(2)] to: u32 },
    #[deprecated]
    Lost,
}
const _: () = {
    ::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(Event);
};
