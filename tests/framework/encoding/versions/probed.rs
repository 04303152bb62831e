//! Types of prost in services without a `file_descriptor_set`.

#![allow(clippy::boxed_local, reason = "a boxed argument is a case under test")]

use std::collections::HashMap;

use blixard_rpc::{Memory, Result, Router, Status, Streaming, block_on, iroh_service, message};

const ACCEPTED: &str = "the handler has run";

/// Declares a version of a service that has a number of this type in each place that a type of prost can have.
macro_rules! version {
    ($name:ident: $proto:ident $rust:ty) => {
        mod $name {
            use super::*;

            #[derive(Clone, PartialEq, prost::Message)]
            pub(super) struct Size {
                #[prost($proto, tag = "1000")]
                bytes: $rust,
            }

            #[derive(Clone, PartialEq, prost::Message)]
            pub(super) struct Disks {
                #[prost(map = "string, message", tag = "1")]
                sizes: HashMap<String, Size>,
            }

            #[message]
            pub(super) struct Machine {
                #[prost]
                disks: Vec<Size>,
            }

            #[iroh_service]
            trait Api {
                async fn argument(&self, _size: Size) -> Result<()> {
                    ran()
                }
                async fn arguments(&self, _name: String, #[prost] _size: Size) -> Result<()> {
                    ran()
                }
                async fn nested(&self, _disks: Box<Disks>) -> Result<()> {
                    ran()
                }
                async fn field(&self, _machine: Machine) -> Result<()> {
                    ran()
                }
                async fn result(&self) -> Result<Size> {
                    ran()
                }
                async fn upload(&self, _sizes: Streaming<Size>) -> Result<()> {
                    ran()
                }
                async fn download(&self) -> Result<Streaming<Size>> {
                    ran()
                }
            }

            impl Api for () {}

            pub(super) fn server() -> Router {
                ApiServer::new(()).into()
            }

            pub(super) async fn calls(server: Router) -> [Result<()>; 7] {
                let client = ApiClient::new(Memory::new(server));
                let download = async { client.download().await?.next().await.unwrap().map(drop) };
                [
                    client.argument(Size::default()).await,
                    client.arguments(String::new(), Size::default()).await,
                    client.nested(Box::default()).await,
                    client.field(Machine { disks: Vec::new() }).await,
                    client.result().await.map(drop),
                    client
                        .upload(Streaming::new(futures_util::stream::empty()))
                        .await,
                    download.await,
                ]
            }
        }
    };
}

fn ran<T>() -> Result<T> {
    Err(Status::aborted(ACCEPTED))
}

version!(narrow: uint32 u32);
version!(wide: uint64 u64);
version!(also_wide: uint64 u64);
version!(zigzag: sint64 i64);

#[track_caller]
fn check(calls: impl Future<Output = [Result<()>; 7]>, is_accepted: [bool; 7]) {
    for (at, (result, is_accepted)) in block_on(calls).into_iter().zip(is_accepted).enumerate() {
        let (status, says) = (
            result.unwrap_err(),
            if is_accepted {
                ACCEPTED
            } else {
                "`Size.bytes: "
            },
        );
        assert!(status.message().contains(says), "call {at}: {status}");
    }
}

#[test]
fn equal_types_are_accepted() {
    check(wide::calls(also_wide::server()), [true; 7]);
}

#[test]
fn a_number_that_prost_would_truncate_is_refused() {
    let is_response = [false, false, false, false, true, false, true];
    check(wide::calls(narrow::server()), is_response);
    check(narrow::calls(wide::server()), is_response.map(|it| !it));
}

#[test]
fn another_encoding_of_the_same_bytes_is_refused() {
    check(wide::calls(zigzag::server()), [false; 7]);
}

#[test]
fn a_field_with_an_arbitrary_high_number_is_compared() {
    #[derive(Clone, PartialEq, prost::Message)]
    struct Wide {
        #[prost(uint64, tag = "23456")]
        bytes: u64,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    struct Narrow {
        #[prost(uint32, tag = "23456")]
        bytes: u32,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    struct Sent {
        #[prost(message, optional, tag = "1")]
        size: Option<Wide>,
    }
    #[derive(Clone, PartialEq, prost::Message)]
    struct Read {
        #[prost(message, optional, tag = "1")]
        size: Option<Narrow>,
    }
    #[iroh_service(name = "Disks")]
    trait Caller {
        async fn resize(&self, request: Sent) -> Result<()>;
    }
    #[iroh_service(name = "Disks")]
    trait Callee {
        async fn resize(&self, _request: Read) -> Result<()> {
            Ok(())
        }
    }
    impl Callee for () {}

    let client = CallerClient::new(Memory::new(CalleeServer::new(())));
    let size = Some(Wide {
        bytes: (1 << 32) + 512,
    });
    let refusal = block_on(client.resize(Sent { size })).unwrap_err();
    assert!(refusal.message().contains("= 23456"), "{refusal}");
}
