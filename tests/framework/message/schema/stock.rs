//! tonic and prost compile the generated `.proto` files without changes: messages, clients and servers. The tests in `interop` make calls
//! between them and blixard-rpc.

/// Service that uses every feature of messages.
#[allow(
    clippy::all,
    clippy::use_self,
    dead_code,
    deprecated,
    unnameable_types,
    unreachable_pub,
    unused_qualifications,
    reason = "it is generated"
)]
mod kitchen {
    tonic::include_proto!("kitchen.v1");
}

/// Health service of gRPC, whose names are defined by gRPC.
#[allow(
    clippy::all,
    clippy::use_self,
    dead_code,
    unnameable_types,
    unreachable_pub,
    unused_qualifications,
    reason = "it is generated"
)]
mod health {
    tonic::include_proto!("grpc.health.v1");
}

/// Mainly tests that the generated code compiles. Also checks that the names match the traits.
#[test]
fn the_names_are_those_of_the_traits() {
    use tonic::server::NamedService;

    struct Nothing;
    type Kitchen = kitchen::kitchen_server::KitchenServer<Nothing>;
    type Health = health::health_server::HealthServer<Nothing>;
    assert_eq!(<Kitchen as NamedService>::NAME, "kitchen.v1.Kitchen");
    assert_eq!(<Health as NamedService>::NAME, "grpc.health.v1.Health");
    let request = kitchen::KitchenWatchRequest {
        name: "tree".to_owned(),
    };
    assert_eq!(prost::Message::encode_to_vec(&request), b"\x0a\x04tree");
}
