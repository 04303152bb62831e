//! Traits, methods, arguments and types may have the names that generated code uses itself.
#![allow(dead_code, non_camel_case_types, non_snake_case)]
#![allow(clippy::upper_case_acronyms, clippy::wrong_self_convention)]

use blixard_rpc::{Context, Result, RpcError, Status, Streaming, iroh_service, message};

macro_rules! traits {
    ($($name:ident)*) => {$(
        const _: () = {
            #[iroh_service]
            trait $name {
                #[cfg(all())]
                async fn add(&self, cx: &Context, a: u8, b: u8) -> Result<u8>;
                async fn talk(&self, items: Streaming<u64>) -> Result<Streaming<u64>>;
            }
        };
    )*};
}

traits!(A C D S T rpc SERVICE METHODS Service Client Send Clone Future Arc Debug r#type core);
traits!(str bool usize u32 i32);

macro_rules! types {
    ($($name:ident)*) => {$(
        const _: () = {
            #[message]
            struct $name;
            #[message]
            struct Wrapper($name);
            #[message]
            struct List(Vec<$name>);
            #[message]
            enum Choice {
                $name($name),
                Named { $name: $name },
            }
            #[iroh_service]
            trait Uses {
                async fn one(&self, a: $name) -> Result<$name>;
                async fn two(&self, a: $name, b: Choice) -> Result<Streaming<$name>>;
            }
        };
    )*};
}

types!(A C D S T Error Value Field Request Status Duration Bytes Stream Output INFO WIRE);

macro_rules! methods {
    ($($name:ident)*) => {
        #[iroh_service]
        trait Methods {
            $(async fn $name(&self, $name: u32, other: u32) -> Result<u32> {
                Ok($name + other)
            })*
        }

        impl Methods for () {}

        async fn call_all() {
            let client = MethodsClient::new(MethodsServer::new(std::sync::Arc::new(())));
            $(assert_eq!(Methods::$name(&client, 1, 2).await.unwrap(), 3);)*
        }
    };
}

methods!(
    into try_into from clone to_owned as_ref borrow drop into_future new r#connect from_connected
    dispatch serve answer descriptor index context unary map call target request cx value f0 r#type
);

#[message]
#[proto_name("Cause")]
#[derive(Debug, PartialEq)]
struct FailureDetail {
    line: u32,
}

#[derive(Debug, RpcError)]
enum Failure {
    #[rpc(code = "ABORTED", message = "{text}")]
    Error { text: u32, code: u32, status: u32, detail: FailureDetail },
    #[rpc(status)]
    Other(Status),
}

#[cfg_attr(test, test)]
fn main() {
    blixard_rpc::block_on(call_all());
    let detail = FailureDetail { line: 4 };
    let status = Status::from(Failure::Error { text: 1, code: 2, status: 3, detail });
    assert!(matches!(status.into(), Failure::Error { code: 2, detail, .. } if detail.line == 4));
}
