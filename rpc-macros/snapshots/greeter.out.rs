/// Greets people.
pub trait Greeter: ::core::marker::Send + ::core::marker::Sync + 'static {
    /// Greets one person.
    fn greet(
        &self,
        name: String,
        polite: bool,
    ) -> impl ::core::future::Future<Output = Result<Greeting>> + ::core::marker::Send;
    /// Greets again and again.
    fn follow(
        &self,
        name: String,
    ) -> impl ::core::future::Future<
        Output = Result<Streaming<Greeting>>,
    > + ::core::marker::Send;
    /// Counts names.
    fn collect(
        &self,
        names: Streaming<String>,
    ) -> impl ::core::future::Future<Output = Result<u64>> + ::core::marker::Send;
    /// Talks.
    fn chat(
        &self,
        cx: &Context,
        lines: Streaming<Line>,
    ) -> impl ::core::future::Future<
        Output = Result<Streaming<Line>>,
    > + ::core::marker::Send;
    /// Takes a note.
    fn note(
        &self,
        event: Event,
    ) -> impl ::core::future::Future<Output = ()> + ::core::marker::Send;
}
///The request of [`Greet`](Greeter::greet).
#[::blixard_rpc::message]
pub struct GreeterGreetRequest {
    ///
    pub name: String,
    ///
    pub polite: bool,
}
::blixard_rpc::set_prefix_in_iroh_service_to_rename_this_type! {
    pub : #[doc =
    "Client of [`Greeter`]. Implements the trait: each method sends one call through the channel."]
    GreeterClient, #[doc =
    "Server of [`Greeter`]. Add it to a router to serve an implementation of the trait."]
    GreeterServer, #[doc = "Represents the service `demo.v1.Greeter`."]
    __of_Greeter::GreeterService
}
use ::blixard_rpc::ConnectClient as _;
const _: () = {
    use ::blixard_rpc::codegen::{self as __rpc, Otherwise as _};
    static __SERVICE: __rpc::ServiceDescriptor = __rpc::ServiceDescriptor::new(
        "demo.v1.Greeter",
        "Greets people.",
        __METHODS,
    );
    static __METHODS: &[__rpc::MethodDescriptor] = &__rpc::MethodDescriptor::all_of(
        __of_Greeter::GreeterService::descriptor,
        [
            __rpc::of!([GreeterGreetRequest] [Greeting] in Result < Greeting >)
                .method("/demo.v1.Greeter/Greet", __rpc::Shape::Unary)
                .with_docs("Greets one person."),
            __rpc::of!([String] [Greeting] in Result < Streaming < Greeting > >)
                .method("/demo.v1.Greeter/Follow", __rpc::Shape::ServerStreaming)
                .with_docs("Greets again and again.")
                .with_argument("name", ""),
            __rpc::of!([String] [u64] in Result < u64 >)
                .method("/demo.v1.Greeter/Collect", __rpc::Shape::ClientStreaming)
                .with_docs("Counts names."),
            __rpc::of!([Line] [Line] in Result < Streaming < Line > >)
                .method("/demo.v1.Greeter/Chat", __rpc::Shape::Bidirectional)
                .with_docs("Talks."),
            __rpc::of!("/demo.v1.Greeter/Note", [Event])
                .with_docs("Takes a note.")
                .with_argument("event", ""),
        ],
    );
    impl __of_Greeter::GreeterService {
        ///The path of `greet`, for rules and call policies.
        pub const GREET: &'static ::core::primitive::str = "/demo.v1.Greeter/Greet";
        ///The path of `follow`, for rules and call policies.
        pub const FOLLOW: &'static ::core::primitive::str = "/demo.v1.Greeter/Follow";
        ///The path of `collect`, for rules and call policies.
        pub const COLLECT: &'static ::core::primitive::str = "/demo.v1.Greeter/Collect";
        ///The path of `chat`, for rules and call policies.
        pub const CHAT: &'static ::core::primitive::str = "/demo.v1.Greeter/Chat";
        ///The path of `note`, for rules and call policies.
        pub const NOTE: &'static ::core::primitive::str = "/demo.v1.Greeter/Note";
        ///Returns the static description of the service: its names, messages and settings.
        pub fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
    }
    impl<__T: Greeter> __rpc::Service<__T> for __of_Greeter::GreeterService {
        const NAME: &'static ::core::primitive::str = "demo.v1.Greeter";
        const WITHOUT_CONTEXT: &'static [::core::primitive::usize] = &[0, 1, 2, 4];
        fn descriptor() -> &'static __rpc::ServiceDescriptor {
            &__SERVICE
        }
        async fn serve(target: __rpc::Arc<__T>, mut call: __rpc::Call) -> __rpc::Answer {
            let target = &*target;
            match call.index() {
                0 => {
                    call.unary(|request: GreeterGreetRequest| {
                            target.greet(request.name, request.polite)
                        })
                        .await
                }
                1 => call.server_streaming(|request| target.follow(request)).await,
                2 => call.client_streaming(|request| target.collect(request)).await,
                3 => {
                    let cx = &call.context();
                    call.bidirectional(|request| target.chat(cx, request)).await
                }
                4 => call.oneway(|request| target.note(request)).await,
                _ => call.unimplemented(),
            }
        }
    }
    ::blixard_rpc::__client!(pub GreeterClient, connect);
    impl<__C: __rpc::Dispatch + ::core::clone::Clone> Greeter for GreeterClient<__C> {
        fn greet(
            &self,
            name: String,
            polite: bool,
        ) -> impl __rpc::Future<Output = Result<Greeting>> + __rpc::Send {
            let request = GreeterGreetRequest {
                name,
                polite,
            };
            self.0.unary(&__METHODS[0], request)
        }
        fn follow(
            &self,
            name: String,
        ) -> impl __rpc::Future<Output = Result<Streaming<Greeting>>> + __rpc::Send {
            self.0.server_streaming(&__METHODS[1], name)
        }
        fn collect(
            &self,
            names: Streaming<String>,
        ) -> impl __rpc::Future<Output = Result<u64>> + __rpc::Send {
            self.0.client_streaming(&__METHODS[2], names)
        }
        fn chat(
            &self,
            cx: &Context,
            lines: Streaming<Line>,
        ) -> impl __rpc::Future<Output = Result<Streaming<Line>>> + __rpc::Send {
            async move { self.0.with(cx).bidirectional(&__METHODS[3], lines).await }
        }
        fn note(&self, event: Event) -> impl __rpc::Future<Output = ()> + __rpc::Send {
            self.0.oneway(&__METHODS[4], event)
        }
    }
    ::blixard_rpc::__shared!(
        Greeter { fn greet(& self, name : String, polite : bool) -> Result < Greeting >;
        fn follow(& self, name : String) -> Result < Streaming < Greeting > >; fn
        collect(& self, names : Streaming < String >) -> Result < u64 >; fn chat(& self,
        cx : & Context, lines : Streaming < Line >) -> Result < Streaming < Line > >; fn
        note(& self, event : Event); }
    );
    const _: () = __rpc::TraitProbe::<Result<Streaming<Line>>>::BARE_STREAM;
};
