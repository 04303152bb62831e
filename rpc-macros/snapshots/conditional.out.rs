trait Conditional: ::core::marker::Send + ::core::marker::Sync + 'static {
    fn first(
        &self,
    ) -> impl ::core::future::Future<Output = Result<()>> + ::core::marker::Send;
    #[cfg(feature = "extra")]
    #[cfg(unix)]
    fn extra(
        &self,
        a: u32,
        b: u32,
    ) -> impl ::core::future::Future<Output = Result<u32>> + ::core::marker::Send;
    fn last(
        &self,
    ) -> impl ::core::future::Future<Output = Result<()>> + ::core::marker::Send;
}
#[cfg(feature = "extra")]
#[cfg(unix)]
///The request of [`Extra`](Conditional::extra).
#[::blixard_rpc::message]
struct ConditionalExtraRequest {
    ///
    a: u32,
    ///
    b: u32,
}
::blixard_rpc::set_prefix_in_iroh_service_to_rename_this_type! {
    pub (self) : #[doc =
    "Client of [`Conditional`]. Implements the trait: each method sends one call through the channel."]
    ConditionalClient, #[doc =
    "Server of [`Conditional`]. Add it to a router to serve an implementation of the trait."]
    ConditionalServer, #[doc = "Represents the service `Conditional`."]
    __of_Conditional::ConditionalService
}
use ::blixard_rpc::ConnectClient as _;
const _: () = {
    use ::blixard_rpc::codegen::{self as __rpc, Otherwise as _};
    static __SERVICE: __rpc::ServiceDescriptor = __rpc::ServiceDescriptor::new(
        "Conditional",
        "",
        __METHODS,
    );
    static __METHODS: &[__rpc::MethodDescriptor] = &__rpc::MethodDescriptor::all_of(
        __of_Conditional::ConditionalService::descriptor,
        [
            __rpc::of!([()] [()] in Result < () >)
                .method("/Conditional/First", __rpc::Shape::Unary),
            #[cfg(feature = "extra")]
            #[cfg(unix)]
            __rpc::of!([ConditionalExtraRequest] [u32] in Result < u32 >)
                .method("/Conditional/Extra", __rpc::Shape::Unary),
            __rpc::of!([()] [()] in Result < () >)
                .method("/Conditional/Last", __rpc::Shape::Unary),
        ],
    );
    impl __of_Conditional::ConditionalService {
        ///The path of `first`, for rules and call policies.
        pub const FIRST: &'static ::core::primitive::str = "/Conditional/First";
        #[cfg(feature = "extra")]
        #[cfg(unix)]
        ///The path of `extra`, for rules and call policies.
        pub const EXTRA: &'static ::core::primitive::str = "/Conditional/Extra";
        ///The path of `last`, for rules and call policies.
        pub const LAST: &'static ::core::primitive::str = "/Conditional/Last";
        ///Returns the static description of the service: its names, messages and settings.
        fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
    }
    impl<__T: Conditional> __rpc::Service<__T> for __of_Conditional::ConditionalService {
        const NAME: &'static ::core::primitive::str = "Conditional";
        const WITHOUT_CONTEXT: &'static [::core::primitive::usize] = &[
            0,
            #[cfg(feature = "extra")]
            #[cfg(unix)]
            { 1 },
            1 + ::core::cfg!(all(feature = "extra", unix)) as ::core::primitive::usize,
        ];
        fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
        async fn serve(target: __rpc::Arc<__T>, call: __rpc::Call) -> __rpc::Answer {
            let target = &*target;
            match call.index() {
                0 => call.unary(|()| target.first()).await,
                #[cfg(feature = "extra")]
                #[cfg(unix)]
                1 => {
                    call.unary(|request: ConditionalExtraRequest| {
                            target.extra(request.a, request.b)
                        })
                        .await
                }
                index if index
                    == 1
                        + ::core::cfg!(all(feature = "extra", unix))
                            as ::core::primitive::usize => {
                    call.unary(|()| target.last()).await
                }
                _ => call.unimplemented(),
            }
        }
    }
    ::blixard_rpc::__client!(ConditionalClient, connect);
    impl<__C: __rpc::Dispatch + ::core::clone::Clone> Conditional
    for ConditionalClient<__C> {
        fn first(&self) -> impl __rpc::Future<Output = Result<()>> + __rpc::Send {
            self.0.unary(&__METHODS[0], ())
        }
        #[cfg(feature = "extra")]
        #[cfg(unix)]
        fn extra(
            &self,
            a: u32,
            b: u32,
        ) -> impl __rpc::Future<Output = Result<u32>> + __rpc::Send {
            let request = ConditionalExtraRequest { a, b };
            self.0.unary(&__METHODS[1], request)
        }
        fn last(&self) -> impl __rpc::Future<Output = Result<()>> + __rpc::Send {
            self.0
                .unary(
                    &__METHODS[1
                        + ::core::cfg!(all(feature = "extra", unix))
                            as ::core::primitive::usize],
                    (),
                )
        }
    }
    ::blixard_rpc::__shared!(
        Conditional { fn first(& self) -> Result < () >; #[cfg(feature = "extra")]
        #[cfg(unix)] fn extra(& self, a : u32, b : u32) -> Result < u32 >; fn last(&
        self) -> Result < () >; }
    );
};
