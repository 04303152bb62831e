pub trait Empty: ::core::marker::Send + ::core::marker::Sync + 'static {}
::blixard_rpc::set_prefix_in_iroh_service_to_rename_this_type! {
    pub : #[doc =
    "Client of [`Empty`]. Implements the trait: each method sends one call through the channel."]
    EmptyClient, #[doc =
    "Server of [`Empty`]. Add it to a router to serve an implementation of the trait."]
    EmptyServer, #[doc = "Represents the service `Empty`."] __of_Empty::EmptyService
}
use ::blixard_rpc::ConnectClient as _;
const _: () = {
    use ::blixard_rpc::codegen::{self as __rpc, Otherwise as _};
    static __SERVICE: __rpc::ServiceDescriptor = __rpc::ServiceDescriptor::new(
        "Empty",
        "",
        __METHODS,
    );
    static __METHODS: &[__rpc::MethodDescriptor] = &__rpc::MethodDescriptor::all_of(
        __of_Empty::EmptyService::descriptor,
        [],
    );
    impl __of_Empty::EmptyService {
        ///Returns the static description of the service: its names, messages and settings.
        pub fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
    }
    impl<__T: Empty> __rpc::Service<__T> for __of_Empty::EmptyService {
        const NAME: &'static ::core::primitive::str = "Empty";
        const WITHOUT_CONTEXT: &'static [::core::primitive::usize] = &[];
        fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
        async fn serve(_: __rpc::Arc<__T>, call: __rpc::Call) -> __rpc::Answer {
            match call.index() {
                _ => call.unimplemented(),
            }
        }
    }
    ::blixard_rpc::__client!(pub EmptyClient, connect);
    impl<__C: __rpc::Dispatch + ::core::clone::Clone> Empty for EmptyClient<__C> {}
    ::blixard_rpc::__shared!(Empty {});
};
