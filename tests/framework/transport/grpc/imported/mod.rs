//! An existing gRPC system: traits from its schema, its tonic code on iroh, and its tower layers.

mod compression;
mod layers;
mod like_tonic;
mod mounted;
mod schemas;
mod tonic_code;
mod traits;

/// `build.rs` generates this code, with that of tonic for `shop.v1`.
#[allow(
    unreachable_pub,
    unused_qualifications,
    clippy::use_self,
    reason = "generated code"
)]
mod pb {
    include!(concat!(env!("OUT_DIR"), "/imported/mod.rs"));
}

use blixard_rpc::{Router, serve, setup::Serve};
use pb::shop::v1::entry::Key;

fn on_both(router: impl Into<Router>) -> Serve {
    serve(router).bind("127.0.0.1:0").grpc("127.0.0.1:0")
}

fn key(text: &str) -> Key {
    Key {
        r#type: text.to_owned(),
    }
}
