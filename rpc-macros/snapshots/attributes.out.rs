/// Service whose methods have all settings.
#[deprecated(note = "too much")]
pub(crate) trait Attributes: ::core::marker::Send + ::core::marker::Sync + 'static {
    #[must_use]
    fn settings(
        &self,
    ) -> impl ::core::future::Future<
        Output = Result<(), Failure>,
    > + ::core::marker::Send;
    #[deprecated]
    fn tagged(
        &self,
        cx: &blixard_rpc::Context,
        name: String,
        #[allow(unused)]
        _limit: u32,
    ) -> impl ::core::future::Future<
        Output = Result<Vec<u8>, Failure>,
    > + ::core::marker::Send {
        async move { find(name).await }
    }
    fn one_tagged(
        &self,
        after: Duration,
    ) -> impl ::core::future::Future<
        Output = blixard_rpc::Result<()>,
    > + ::core::marker::Send;
}
///The request of [`Tagged`](Attributes::tagged).
#[allow(deprecated)]
#[::blixard_rpc::message]
#[proto_name("EverythingTaggedRequest")]
pub(crate) struct AttributesTaggedRequest {
    /// Name of the person.
    #[tag(4)]
    ///
    pub(crate) name: String,
    ///
    pub(crate) limit: u32,
}
///The request of [`OneTagged`](Attributes::one_tagged).
#[allow(deprecated)]
#[::blixard_rpc::message]
#[proto_name("EverythingOneTaggedRequest")]
pub(crate) struct AttributesOneTaggedRequest {
    #[tag(1)]
    ///
    pub(crate) after: Duration,
}
::blixard_rpc::set_prefix_in_iroh_service_to_rename_this_type! {
    pub (crate) : #[doc =
    "Client of [`Attributes`]. Implements the trait: each method sends one call through the channel."]
    #[deprecated(note = "too much")] AttributesClient, #[doc =
    "Server of [`Attributes`]. Add it to a router to serve an implementation of the trait."]
    #[deprecated(note = "too much")] AttributesServer, #[doc =
    "Represents the service `demo.v1.Everything`."] __of_Attributes::AttributesService
}
use ::blixard_rpc::ConnectClient as _;
#[allow(deprecated)]
const _: () = {
    use ::blixard_rpc::codegen::{self as __rpc, Otherwise as _};
    static __SERVICE: __rpc::ServiceDescriptor = __rpc::ServiceDescriptor::new(
            "demo.v1.Everything",
            "Service whose methods have all settings.",
            __METHODS,
        )
        .with_deprecated();
    static __METHODS: &[__rpc::MethodDescriptor] = &__rpc::MethodDescriptor::all_of(
        __of_Attributes::AttributesService::descriptor,
        [
            __rpc::of!([()] [()] in Result < (), Failure >)
                .method("/demo.v1.Everything/Renamed", __rpc::Shape::Unary)
                .with_error(__rpc::TraitProbe::<Result<(), Failure>>::ERROR)
                .with_idempotent()
                .with_deadline(::core::time::Duration::from_micros(250000))
                .with_priority(__rpc::Priority::High)
                .with_max_message_bytes(65536),
            __rpc::of!(
                [AttributesTaggedRequest] [Vec < u8 >] in Result < Vec < u8 >, Failure >
            )
                .method("/demo.v1.Everything/Tagged", __rpc::Shape::Unary)
                .with_error(__rpc::TraitProbe::<Result<Vec<u8>, Failure>>::ERROR)
                .with_deprecated(),
            __rpc::of!([AttributesOneTaggedRequest] [()] in blixard_rpc::Result < () >)
                .method("/demo.v1.Everything/OneTagged", __rpc::Shape::Unary),
        ],
    );
    impl __of_Attributes::AttributesService {
        ///The path of `settings`, for rules and call policies.
        pub const SETTINGS: &'static ::core::primitive::str = "/demo.v1.Everything/Renamed";
        ///The path of `tagged`, for rules and call policies.
        pub const TAGGED: &'static ::core::primitive::str = "/demo.v1.Everything/Tagged";
        ///The path of `one_tagged`, for rules and call policies.
        pub const ONE_TAGGED: &'static ::core::primitive::str = "/demo.v1.Everything/OneTagged";
        ///Returns the static description of the service: its names, messages and settings.
        pub(crate) fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
    }
    impl<__T: Attributes> __rpc::Service<__T> for __of_Attributes::AttributesService {
        const NAME: &'static ::core::primitive::str = "demo.v1.Everything";
        const WITHOUT_CONTEXT: &'static [::core::primitive::usize] = &[0, 2];
        fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
        async fn serve(target: __rpc::Arc<__T>, mut call: __rpc::Call) -> __rpc::Answer {
            let target = &*target;
            match call.index() {
                0 => {
                    <Failure as __rpc::ErrorOfCall>::check(call)
                        .unary(|()| target.settings())
                        .await
                }
                1 => {
                    let cx = &call.context();
                    <Failure as __rpc::ErrorOfCall>::check(call)
                        .unary(|request: AttributesTaggedRequest| {
                            target.tagged(cx, request.name, request.limit)
                        })
                        .await
                }
                2 => {
                    call.unary(|request: AttributesOneTaggedRequest| {
                            target.one_tagged(request.after)
                        })
                        .await
                }
                _ => call.unimplemented(),
            }
        }
    }
    ::blixard_rpc::__client!(pub (crate) AttributesClient, connect);
    impl<__C: __rpc::Dispatch + ::core::clone::Clone> Attributes
    for AttributesClient<__C> {
        fn settings(
            &self,
        ) -> impl __rpc::Future<Output = Result<(), Failure>> + __rpc::Send {
            <Failure as __rpc::ErrorOfCall>::check(&self.0).unary(&__METHODS[0], ())
        }
        fn tagged(
            &self,
            cx: &blixard_rpc::Context,
            name: String,
            _limit: u32,
        ) -> impl __rpc::Future<Output = Result<Vec<u8>, Failure>> + __rpc::Send {
            async move {
                let request = AttributesTaggedRequest {
                    name,
                    limit: _limit,
                };
                <Failure as __rpc::ErrorOfCall>::check(self.0.with(cx))
                    .unary(&__METHODS[1], request)
                    .await
            }
        }
        fn one_tagged(
            &self,
            after: Duration,
        ) -> impl __rpc::Future<Output = blixard_rpc::Result<()>> + __rpc::Send {
            let request = AttributesOneTaggedRequest {
                after,
            };
            self.0.unary(&__METHODS[2], request)
        }
    }
    ::blixard_rpc::__shared!(
        Attributes { fn settings(& self) -> Result < (), Failure >; fn tagged(& self, cx
        : & blixard_rpc::Context, name : String, _limit : u32,) -> Result < Vec < u8 >,
        Failure >; fn one_tagged(& self, after : Duration) -> blixard_rpc::Result < () >;
        }
    );
};
