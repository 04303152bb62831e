//! tonic, with its generated code.

mod bench;
pub(crate) mod width;

pub(crate) use self::bench::Tonic;
