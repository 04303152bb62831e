//! Macros that generated code calls, and their use for types of the standard library. They expand to paths in `codegen`.

mod message;
mod service;
mod standard;
