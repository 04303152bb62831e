//! tarpc, as in its example service. It uses bincode instead of JSON, because bincode is the faster format.

mod bench;
pub(crate) mod width;

pub(crate) use self::bench::Tarpc;
