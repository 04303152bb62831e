pub trait Mistakes: ::core::marker::Send + ::core::marker::Sync + 'static {
    fn right(
        &self,
        name: String,
    ) -> impl ::core::future::Future<Output = Result<String>> + ::core::marker::Send;
    fn generic<T>(&self, value: T) -> impl ::core::future::Future<Output = Result<T>>;
    fn borrowed(
        &mut self,
        name: &str,
    ) -> impl ::core::future::Future<Output = ()> + ::core::marker::Send;
}
::blixard_rpc::set_prefix_in_iroh_service_to_rename_this_type! {
    pub : #[doc =
    "Client of [`Mistakes`]. Implements the trait: each method sends one call through the channel."]
    MistakesClient, #[doc =
    "Server of [`Mistakes`]. Add it to a router to serve an implementation of the trait."]
    MistakesServer, #[doc = "Represents the service `Mistakes`."]
    __of_Mistakes::MistakesService
}
use ::blixard_rpc::ConnectClient as _;
#[allow(deprecated, unused, clippy::all)]
const _: () = {
    use ::blixard_rpc::codegen as __rpc;
    impl __of_Mistakes::MistakesService {
        pub const BORROWED: &'static ::core::primitive::str = "";
        pub const GENERIC: &'static ::core::primitive::str = "";
        pub const RIGHT: &'static ::core::primitive::str = "";
        pub fn descriptor() -> &'static __rpc::ServiceDescriptor {
            ::core::unreachable!()
        }
    }
    ::blixard_rpc::__client!(pub MistakesClient, connect);
    impl<__T: Mistakes> __rpc::Service<__T> for __of_Mistakes::MistakesService {
        const NAME: &'static ::core::primitive::str = "";
        fn descriptor() -> &'static __rpc::ServiceDescriptor {
            ::core::unreachable!()
        }
        async fn serve(_: __rpc::Arc<__T>, call: __rpc::Call) -> __rpc::Answer {
            call.unimplemented()
        }
    }
    impl<__C: __rpc::Dispatch + ::core::clone::Clone> Mistakes for MistakesClient<__C> {
        fn right(
            &self,
            name: String,
        ) -> impl __rpc::Future<Output = Result<String>> + __rpc::Send {
            async move { ::core::unreachable!() }
        }
        fn generic<T>(&self, value: T) -> impl __rpc::Future<Output = Result<T>> {
            async move { ::core::unreachable!() }
        }
        fn borrowed(
            &mut self,
            name: &str,
        ) -> impl __rpc::Future<Output = ()> + __rpc::Send {
            async move { ::core::unreachable!() }
        }
    }
};
::core::compile_error! {
    "unknown service setting `pakage`: did you mean `package`? Expected one of `package`, `name`, `prefix`, `file_descriptor_set`, `serde`, `crate`"
}
::core::compile_error! {
    "a method cannot be generic, because both sides must know the types that are sent: write concrete types"
}
::core::compile_error! {
    "unknown method setting `deadlin`: did you mean `deadline`? Expected one of `name`, `idempotent`, `no_side_effects`, `oneway`, `concurrent`, `deadline`, `priority`, `max_message`, `inline`"
}
::core::compile_error! {
    "calls run concurrently and share the service: write `&self`, and keep mutable state in a `Mutex`, an atomic or a channel"
}
::core::compile_error! {
    "a call can fail: write `-> blixard_rpc::Result<()>`, or `#[rpc(oneway)]` if the caller does not wait for the result"
}
