//! The server of a large service dispatches in parts. Each call reaches its own method, also after methods that `#[cfg]` removes.
#![deny(warnings)]

use blixard_rpc::{Context, Result, iroh_service};

macro_rules! service {
    ($($name:ident)*) => {
        #[iroh_service]
        pub trait Large {
            #[cfg(any())]
            async fn removed(&self, cx: &Context) -> Result<String>;
            $(async fn $name(&self) -> Result<String>;)*
            async fn last(&self, cx: &Context) -> Result<String>;
            #[cfg(any())]
            async fn alone_in_its_part(&self) -> Result<String>;
        }

        impl Large for () {
            $(async fn $name(&self) -> Result<String> { Ok(stringify!($name).into()) })*
            async fn last(&self, cx: &Context) -> Result<String> { Ok(cx.path().into()) }
        }

        async fn call_all(client: impl Large) {
            $(assert_eq!(client.$name().await.unwrap(), stringify!($name));)*
            assert!(client.last(&Context::background()).await.unwrap().ends_with("/Last"));
        }
    };
}

service! {
    a0 a1 a2 a3 a4 a5 a6 a7 a8 a9 b0 b1 b2 b3 b4 b5 b6 b7 b8 b9 c0 c1 c2 c3 c4 c5 c6 c7 c8 c9 d0
    d1 d2 d3 d4 d5 d6 d7 d8 d9 e0 e1 e2 e3 e4 e5 e6 e7 e8 e9 f0 f1 f2 f3 f4 f5 f6 f7 f8 f9 g0 g1
}

#[cfg_attr(test, test)]
fn main() {
    blixard_rpc::block_on(call_all(LargeClient::new(LargeServer::new(()))));
}
