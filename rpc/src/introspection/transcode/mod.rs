//! Converts between protobuf messages and [canonical proto3 JSON](https://protobuf.dev/programming-guides/json/), through descriptors.
//!
//! ```
//! use blixard_rpc::{Result, iroh_service, transcode::{Transcoder, descriptors, find_method}};
//!
//! #[iroh_service(package = "demo.v1")]
//! trait Greeter {
//!     async fn greet(&self, name: String) -> Result<String>;
//! }
//!
//! let pool = descriptors(&[GreeterService::descriptor()])?;
//! let greet = find_method(&pool, "/demo.v1.Greeter/Greet").unwrap();
//! let requests = Transcoder::new(greet.input());
//! let message = requests.to_protobuf(br#"{"name": "Ada"}"#)?;
//! assert_eq!(requests.to_json(message)?, r#"{"name":"Ada"}"#);
//! # Ok::<_, blixard_rpc::Status>(())
//! ```

mod caller;
mod cbor;
mod editions;
mod explain;
mod linkable;
mod plan;
mod pool;
mod read;
mod room;
mod scalar;
mod transcoder;
mod write;

#[doc(hidden)]
pub use caller::Caller;
#[cfg(feature = "grpc-connect")]
pub(crate) use caller::claim_in_advance;
pub use editions::decode_file;
pub use linkable::flatten_imports;
pub use pool::{descriptors, find_method};
pub use prost_reflect;
pub use transcoder::{MAX_JSON_BYTES, Transcoder};
