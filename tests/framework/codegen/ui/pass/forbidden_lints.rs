//! Generated code neither triggers nor allows lints.
#![forbid(
    warnings,
    unused,
    nonstandard_style,
    rust_2018_idioms,
    future_incompatible,
    let_underscore,
    refining_impl_trait
)]
#![forbid(
    dead_code,
    deprecated,
    missing_debug_implementations,
    missing_docs,
    non_camel_case_types,
    non_snake_case,
    non_upper_case_globals
)]
#![forbid(
    private_interfaces,
    redundant_imports,
    single_use_lifetimes,
    trivial_casts,
    trivial_numeric_casts,
    unnameable_types,
    unreachable_pub
)]
#![forbid(
    unsafe_code,
    unused_attributes,
    unused_extern_crates,
    unused_imports,
    unused_lifetimes,
    unused_mut,
    unused_qualifications
)]
#![forbid(
    missing_copy_implementations,
    unused_results,
    unused_variables,
    variant_size_differences
)]

use std::time::Duration;

use blixard_rpc::{Context, Result, RpcError, Status, Streaming, iroh_service, message};

/// A struct.
#[message]
#[derive(Debug)]
pub struct Note {
    text: String,
    id: Id,
    color: Color,
    shape: Shape,
    #[convert(text)]
    size: u128,
}

#[message]
#[derive(Debug)]
struct Id(u64);

#[message]
#[derive(Debug)]
struct Empty {}

#[message]
#[derive(Debug)]
enum Color {
    Red,
    #[unknown]
    Other(i32),
}

#[message]
#[derive(Debug)]
enum Shape {
    Point,
    Empty(Empty),
    Line { length: u32 },
}

/// An error.
#[derive(Debug, RpcError)]
pub enum Failure {
    /// The message does not contain the field.
    #[rpc(code = "NOT_FOUND", message = "not found")]
    Missing {
        /// A field.
        id: u64,
    },
    /// The message does not contain the value.
    #[rpc(code = "ABORTED", message = "locked")]
    Locked(u64),
    /// All other errors.
    #[rpc(status)]
    Other(Status),
}

/// A service.
#[iroh_service]
pub trait Notes {
    /// Several arguments.
    async fn find(&self, cx: &Context, from: u32, to: u32) -> Result<Vec<Note>, Failure>;
    /// Streams.
    async fn chat(&self, notes: Streaming<Note>) -> Result<Streaming<Note>>;
    /// No response.
    #[rpc(oneway)]
    async fn wait(&self, time: Duration);
}

/// Its server and most of its client are not used.
#[iroh_service]
trait Private {
    async fn add(&self, a: u32, b: u32) -> Result<u32>;
}

fn main() {
    let client = blixard_rpc::block_on(PrivateClient::connect("no target").into_future());
    assert!(
        client
            .and_then(|it| blixard_rpc::block_on(it.add(1, 2)))
            .is_err()
    );
}
