//! Deadlines, retries and hedging that a client sets for each method, after
//! [gRFC A6](https://github.com/grpc/proposal/blob/master/A6-client-retries.md).

#[cfg(feature = "json")]
mod json;
mod layer;
mod method;
#[cfg(feature = "json")]
mod unique_keys;

pub use layer::CallPolicy;
pub use method::MethodPolicy;
