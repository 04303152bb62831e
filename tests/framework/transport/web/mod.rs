//! Web routes and plain JSON, as browsers and curl use them.

pub(crate) mod client;
mod json;
mod routes;
