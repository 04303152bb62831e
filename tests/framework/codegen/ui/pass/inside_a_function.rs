//! A service can be declared in a function or by a macro, and two modules can declare services with the same name.
#![deny(warnings)]

macro_rules! service {
    ($(#[$doc:meta])* $vis:vis $name:ident, $method:ident($argument:ident: $ty:ty) -> $result:ty) => {
        $(#[$doc])*
        #[blixard_rpc::iroh_service]
        $vis trait $name {
            async fn $method(&self, $argument: $ty) -> $result;
            async fn both(&self, cx: &blixard_rpc::Context, $argument: $ty, again: $ty) -> $result {
                let _ = (cx, again);
                self.$method($argument).await
            }
        }
    };
}

macro_rules! fragments {
    ($body:block $($method:item)*) => {
        #[blixard_rpc::iroh_service]
        trait Fragments {
            async fn one(&self) -> blixard_rpc::Result<u32> $body
            $($method)*
        }
    };
}

fragments! {
    { Ok(1) }
    async fn two(&self) -> blixard_rpc::Result<u32> { Ok(2) }
    #[rpc(idempotent)]
    async fn three(&self, more: u32) -> blixard_rpc::Result<u32> { Ok(self.two().await? + more) }
}

mod a {
    service!(pub(crate) Echo, echo(text: String) -> blixard_rpc::Result<String>);
}

mod b {
    service!(
        /// Method with streams.
        pub(crate) Echo, echo(items: String) -> blixard_rpc::Result<blixard_rpc::Streaming<u32>>
    );
}

#[cfg_attr(test, test)]
fn main() {
    use blixard_rpc::{Result, Streaming, iroh_service};

    #[iroh_service]
    trait Local {
        async fn call(&self, a: String, b: String) -> Result<String>;
    }

    struct Here;

    impl Fragments for Here {}

    impl Local for Here {
        async fn call(&self, a: String, b: String) -> Result<String> {
            Ok(a + &b)
        }
    }

    impl a::Echo for Here {
        async fn echo(&self, text: String) -> Result<String> {
            Ok(text)
        }
    }

    impl b::Echo for Here {
        async fn echo(&self, items: String) -> Result<Streaming<u32>> {
            Ok(Streaming::from_iter(
                items.into_bytes().into_iter().map(u32::from),
            ))
        }
    }

    blixard_rpc::block_on(async {
        let client = FragmentsClient::new(FragmentsServer::new(Here));
        assert_eq!(client.three(client.one().await.unwrap()).await.unwrap(), 3);

        let client = LocalClient::new(LocalServer::new(Here));
        assert_eq!(client.call("a".into(), "b".into()).await.unwrap(), "ab");

        let client = a::EchoClient::new(a::EchoServer::new(Here));
        assert_eq!(a::Echo::echo(&client, "c".into()).await.unwrap(), "c");
        let cx = blixard_rpc::Context::background();
        let both = a::Echo::both(&client, &cx, "d".into(), "e".into()).await;
        assert_eq!(both.unwrap(), "d");

        let client = b::EchoClient::new(b::EchoServer::new(Here));
        let items = b::Echo::echo(&client, "\x01".into()).await.unwrap();
        assert_eq!(items.collect().await.unwrap(), [1]);
    });
}
