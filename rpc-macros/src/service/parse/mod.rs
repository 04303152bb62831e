//! Parses the trait into the model. `raw` reads the syntax, and `unfinished` recovers from syntax
//! errors. `service`, `method`, `arguments` and `request` validate the trait, and `types`
//! recognises types with a special meaning.

mod arguments;
mod method;
mod raw;
mod request;
mod service;
mod types;
mod unfinished;

pub(crate) use raw::raw_trait;
pub(crate) use service::service;
