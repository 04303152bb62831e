//! Pairs of types that are accepted or refused, with the text of each refusal.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_rpc::{
    Code, Json, Memory, Result, RpcError, Status, Streaming, block_on, iroh_service, message,
};

/// Calls a server with one declaration of a method from a client with another.
macro_rules! check {
    ($({ $($client:item)* } $wanted:ty, { $($server:item)* } $returned:ty => $says:expr;)*) => {$({
        mod client {
            use super::*;
            $($client)*
            #[iroh_service]
            trait Api { async fn get(&self) -> Result<$wanted>; }

            pub(super) fn call(server: blixard_rpc::Router) -> Status {
                block_on(ApiClient::new(Memory::new(server)).get()).map(drop).unwrap_err()
            }
        }
        mod server {
            use super::*;
            $($server)*
            #[iroh_service]
            trait Api { async fn get(&self) -> Result<$returned> { Err(Status::aborted(ACCEPTED)) } }
            impl Api for () {}

            pub(super) fn router() -> blixard_rpc::Router {
                ApiServer::new(()).into()
            }
        }
        let status = client::call(server::router());
        assert!(status.message().contains($says), "{} from {}: {status}", stringify!($wanted), stringify!($returned));
    })*};
}

const ACCEPTED: &str = "the handler has run";

#[test]
fn numbers_that_follow_from_the_order_are_checked_by_name() {
    check! {
        { #[message] struct A { #[cfg(true)] mode: u32, size: u64 } } A, { #[message] struct A { #[cfg(false)] mode: u32, size: u64 } } A
            => "in the response, the client has `A.size: uint64 = 2` and the server has `A.size: uint64 = 1`";
        { #[message] struct A { #[cfg(true)] mode: u32, #[cfg(false)] flags: u32 } } A,
        { #[message] struct A { #[cfg(false)] mode: u32, #[cfg(true)] flags: u32 } } A
            => "`A.mode: uint32 = 1` and the server has `A.flags: uint32 = 1`: `#[cfg]`";
        { #[message] enum Action { Stop, Reload, WipeAll, #[unknown] Other(i32) } } Action,
        { #[message] enum NextStep { Stop, WipeAll, #[unknown] Other(i32) } } NextStep
            => "`Action.WipeAll = 2` and the server has `NextStep.WipeAll = 1`";
        { #[message] struct A { #[tag(1)] x: u32, #[tag(2)] y: u32 } } A, { #[message] struct B { #[tag(1)] y: u32, #[tag(2)] z: u32 } } B => ACCEPTED;
        { #[message] struct A { x: u32, y: u32 } } A, { #[message] struct A { #[tag(2)] y: u32, #[tag(1)] z: u32 } } A => "the names differ";
        { #[message] struct A { x: u32, y: u32 } } A, { #[message] struct A { #[tag(1)] y: u32 } } A => "`A.y: uint32 = 2`";
        { #[message] enum A { Unset = 0, Low = 1, #[unknown] Other(i32) } } A, { #[message] enum A { Low, High, #[unknown] Other(i32) } } A => "`A.Low = 1`";
        { #[message] struct A { x: u32, _x: u32 } } A, { #[message] struct A { _x: u32, x: u32 } } A => "`A._x: uint32 = 2`";
        { #[message] struct A { _y: u32 } } A, { #[message] struct A { x: u32, y: u32 } } A => "`A.y: uint32 = 2`";
        { #[message] struct A { nick: String, #[not_sent] secret: String } } A, { #[message] struct A { secret: String } } A => "`#[not_sent]`";
        { #[message] enum A { X = 0, Y = 1, #[unknown] Other(i32) } } A, { #[message] enum A { Y = 0, X = 1, #[unknown] Other(i32) } } A => ACCEPTED;
        { #[message] struct A { #[tag(1)] x: u32 } } A, { #[message] struct A { #[tag(1)] x: String } } A => "the wire formats differ";
        { #[message] struct A { x: String, y: u32 } } A, { #[message] struct A { #[not_sent] x: String, y: u32 } } A => "nobody has sent";
        { #[message] struct A { x: Option<String>, y: u32 } } A, { #[message] struct A { #[not_sent] x: String, y: u32 } } A => ACCEPTED;
    }
}

#[test]
fn another_name_needs_a_declaration_or_two_stated_numbers() {
    check! {
        { #[message] struct A { keep: bool } } A, { #[message] struct A { wipe: bool } } A
            => "`A.keep: bool = 1` and the server has `A.wipe: bool = 1`: the names differ, so a value could arrive with another meaning; write `#[renamed_from(";
        { #[message] struct User { id: u64 } } User, { #[message] struct Quota { bytes: u64 } } Quota => "the names differ";
        { #[message] enum A { Keep } } A, { #[message] enum A { Wipe } } A => "the names differ";
        { #[message] enum A { Keep(u8) } } A, { #[message] enum A { Wipe(u8) } } A => "the names differ";
        { #[message] enum A { V { x: u8 } } } A, { #[message] enum A { V { y: u8 } } } A => "`A.V.x: uint32 = 1`";
        { #[message] struct A { x: u8, y: u8 } } A, { #[message] struct B(u8, u8); } B => "the names differ";
        { #[message] struct A { x: u8 } } A, { #[message] struct A { #[renamed_from("w")] y: u8 } } A => "the names differ";
        { #[message] struct A { r#type: u8 } } A, { #[message] struct A { #[renamed_from("w", "type")] y: u8 } } A => ACCEPTED;
        { #[message] struct A { #[renamed_from("y")] x: u8 } } A, { #[message] struct A { _y: u8 } } A => ACCEPTED;
        { #[message] enum A { HTTPServer } } A, { #[message] enum B { #[renamed_from("HTTPServer")] Web } } B => ACCEPTED;
        { #[message] enum A { Put(u8) } } A, { #[message] enum A { #[renamed_from("Put")] Store(u8) } } A => ACCEPTED;
        { #[message] struct A { x: Option<u8> } } A, { #[message] struct A { #[tag(2)] #[renamed_from("x")] y: Option<u8> } } A => "its value is lost";
    }
}

#[test]
fn a_missing_field_needs_an_option_or_a_declared_default() {
    check! {
        { #[message] struct A { x: u8, y: u8 } } A, { #[message] struct A { x: u8 } } A
            => "the client has `A.y: uint32 = 2` and the server has no such field: the receiver would read a value that nobody has sent";
        { #[message] struct A { x: u8, y: Vec<String> } } A, { #[message] struct A { x: u8 } } A => "`#[empty_if_missing]`";
        { #[message] struct A { x: u8, y: HashMap<u8, u8> } } A, { #[message] struct A { x: u8 } } A => "nobody has sent";
        { #[message] struct A { x: u8, y: Duration } } A, { #[message] #[reserved(2)] struct A { x: u8 } } A => "nobody has sent";
        { #[message] enum A { U(u8), V { x: u8 } } } Vec<A>, { #[message] enum A { U(u8), V } } Vec<A> => "nobody has sent";
        {} u64, {} () => "nobody has sent";
        { #[message] struct A { x: u8 } } A, { #[message] struct A { x: u8, y: u8 } } A => ACCEPTED;
        { #[message] struct A { x: u8, y: Option<u8>, z: (), #[empty_if_missing] n: u8 } } A, { #[message] struct A { x: u8 } } A => ACCEPTED;
        { #[message] struct A { x: u8, #[convert(serde)] y: Option<u8> } } A, { #[message] struct A { x: u8 } } A => ACCEPTED;
        { #[message] struct A { x: u8, #[convert(serde)] y: Vec<u8> } } A, { #[message] struct A { x: u8 } } A => "nobody has sent";
        { #[message] struct A { #[tag(1)] x: u8 } } A, { #[message] struct A { #[tag(1)] x: Option<u8> } } A => "`#[empty_if_missing]`";
        { #[message] struct A { #[empty_if_missing] x: u8 } } A, { #[message] struct A { x: Option<u8> } } A => ACCEPTED;
        {} prost_types::Any, { #[message] struct A { type_url: String } } A => ACCEPTED;
    }
}

#[test]
fn wrappers_and_forms_are_compared() {
    check! {
        { #[message] struct A { #[tag(2)] x: u32 } } A, { #[message] struct A { #[tag(2)] x: u32 } } Arc<A>
            => "the client has the message `A` and the server has `value: A = 1`";
        { #[message] struct A { next: Option<Box<Self>> } } A, { #[message] struct A { next: Option<Box<Self>> } } Option<A> => "`Option`";
        { #[message] enum A { X, #[unknown] Other(i32) } } A, { #[message] enum A { X, Y { z: u32 }, #[unknown] Other } } A => "an enum with data";
        { #[message] struct A { id: u32 } } A, { #[message] struct A { id: u32 } #[message] struct B { id: u32, related: Vec<A> } } B => ACCEPTED;
        {} BTreeSet<u32>, {} Vec<u32> => "a set drops the duplicates";
        {} Option<BTreeSet<u32>>, {} Option<Vec<u32>> => "a set drops the duplicates";
        { #[message] struct A { x: Option<Vec<u32>>, y: Option<BTreeSet<u32>> } } A,
        { #[message] struct A { x: Option<Vec<u32>>, y: Option<Vec<u32>> } } A => "a set drops the duplicates";
        {} Vec<Duration>, { #[message] struct A { millis: u32 } } Vec<A> => "seconds and nanoseconds";
        {} Vec<u32>, {} BTreeSet<u32> => ACCEPTED;
        {} u64, { #[message] struct A { count: u64, value: u64 } } A => ACCEPTED;
        {} Duration, {} SystemTime => "a duration is read as a point in time";
        {} Vec<u8>, {} uuid::Uuid => "another meaning";
        {} String, {} Json<String> => "another meaning";
        {} Option<u32>, {} u32 => "an unset field";
        {} u32, {} Option<u32> => "an unset field";
        {} Option<IpAddr>, {} IpAddr => ACCEPTED;
    }
}

#[test]
fn numbers_may_change_if_the_reader_notices_what_does_not_fit() {
    check! {
        {} u32, {} i64 => ACCEPTED;
        {} i64, {} u32 => ACCEPTED;
        {} u64, {} i32 => "negative numbers";
        {} HashMap<i64, bool>, {} HashMap<u64, bool> => "negative numbers";
        {} f64, {} f32 => "the wire formats differ";
        // prost truncates the seconds, which are an `int64`.
        {} prost_types::Duration, { #[message] struct A { seconds: i64, nanos: i64 } } A => "`Duration.nanos: int32 = 2`";
        { #[message] struct A { seconds: i64, nanos: i64 } } A, {} prost_types::Duration => ACCEPTED;
    }
}

#[test]
fn text_and_bytes_are_exchanged_while_the_bytes_are_text() {
    #[iroh_service(name = "Notes")]
    trait Texts {
        async fn append(&self, note: String) -> Result<String>;
    }
    #[iroh_service(name = "Notes")]
    trait Binary {
        async fn append(&self, note: Vec<u8>) -> Result<Vec<u8>>;
    }
    impl Texts for () {
        async fn append(&self, note: String) -> Result<String> {
            Ok(note + "é")
        }
    }
    let client = BinaryClient::new(Memory::new(TextsServer::new(())));
    let answer = block_on(client.append("caf".into())).unwrap();
    assert_eq!(answer, "café".as_bytes());
    let failure = block_on(client.append(vec![0xff])).unwrap_err();
    assert!(failure.message().contains("UTF-8"), "{failure}");
}

#[test]
fn an_omitted_value_does_not_become_another_default() {
    check! {
        {} uuid::Uuid, {} String => "`value: Uuid = 1` and the server has `value: string = 1`: an empty value";
        {} HashMap<u32, uuid::Uuid>, {} HashMap<u32, std::path::PathBuf> => "another default";
        { #[message] struct A { #[tag(1)] x: Vec<u8> } } A, { #[message] struct A { x: [u8; 4] } } A => "another default";
        {} Vec<u8>, {} [u8; 4] => "another default";
        {} [u8; 32], {} [u8; 16] => "`value: [u8; 32] = 1` and the server has `value: [u8; 16] = 1`";
        {} String, {} uuid::Uuid => ACCEPTED;
        {} Vec<[u8; 4]>, {} Vec<Vec<u8>> => ACCEPTED;
    }
}

#[test]
fn an_enum_is_a_number_only_in_a_field_with_a_tag() {
    check! {
        {} u32, { #[message] enum E { X, #[unknown] Other(i32) } } E => "another meaning";
        {} u32, {} blixard_services::health::HealthCheckResponse => ACCEPTED;
        {} u64, {} blixard_services::health::HealthCheckResponse => "negative numbers";
        {} u32, { #[message] struct A { #[tag(1)] x: bool } } A => ACCEPTED;
        {} bool, { #[message] struct A { #[tag(1)] x: u32 } } A => "is read as true";
    }
}

#[test]
fn errors_are_compared_behind_aliases_and_in_streams() {
    macro_rules! version {
        ($version:ident: $first:ident $second:ident) => {
            mod $version {
                use super::*;

                #[derive(Debug, RpcError)]
                pub(super) enum Error {
                    #[rpc(message = "failed")]
                    $first(String),
                    #[rpc(message = "failed")]
                    $second(String),
                    #[rpc(status)]
                    Other(Status),
                }

                type Answer<T> = Result<T, Error>;

                #[iroh_service]
                pub(super) trait Api {
                    async fn named(&self) -> Result<(), Error> {
                        Ok(())
                    }
                    async fn aliased(&self) -> Answer<()> {
                        Ok(())
                    }
                    async fn streamed(&self) -> Result<Streaming<u32, Error>> {
                        Err(Status::aborted(ACCEPTED))
                    }
                }

                impl Api for () {}
            }
        };
    }
    version!(old: Locked Gone);
    version!(new: Gone Locked);

    use old::Api as _;
    let client = old::ApiClient::new(Memory::new(new::ApiServer::new(())));
    for status in [
        block_on(client.named()).unwrap_err().into(),
        block_on(client.aliased()).unwrap_err().into(),
        block_on(client.streamed()).map(drop).unwrap_err(),
    ] {
        assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
        assert!(
            status
                .message()
                .contains("in the error, the client has `ErrorDetail.Gone"),
            "{status}"
        );
    }
}

#[test]
fn a_type_of_prost_and_its_standard_type_do_not_share_postcard() {
    #[iroh_service(name = "Api")]
    trait Old {
        async fn get(&self) -> Result<Standard>;
    }
    #[iroh_service(name = "Api")]
    trait New {
        async fn get(&self) -> Result<OfProst> {
            let time = prost_types::Duration {
                seconds: 3,
                nanos: 4,
            };
            Ok(OfProst { time })
        }
    }
    #[message]
    struct Standard {
        time: Duration,
    }
    #[message]
    struct OfProst {
        #[prost]
        time: prost_types::Duration,
    }
    impl New for () {}

    let answer = block_on(OldClient::new(Memory::new(NewServer::new(()))).get());
    assert_eq!(answer.unwrap().time, Duration::new(3, 4));
}
