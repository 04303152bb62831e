//! Expands the macros. The input is an item, optionally after settings and a NUL byte. No macro may panic.

#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]

extern crate proc_macro;

#[path = "../../../rpc-macros/src"]
mod included {
    pub mod attr;
    pub mod errors;
    pub mod gated;
    pub mod message;
    pub mod name;
    pub mod rpc_error;
    pub mod runtime;
    pub mod serde_attributes;
    pub mod service;
    pub mod source;
    pub mod span;
    pub mod types;
    pub mod way;
}

use std::thread;

use included::*;
use proc_macro2::TokenStream;
use runtime::Runtime;

/// syn calls itself for each level of nesting. Without optimization, the usual 8 MiB are too few for
/// the nesting that fits into an input.
const STACK_BYTES: usize = 128 << 20;

libfuzzer_sys::fuzz_target!(|text: &str| {
    // The compiler rejects the prefix `k#` itself.
    if text.len() <= 1024 && !text.contains("k#") {
        thread::scope(|scope| {
            let builder = thread::Builder::new().stack_size(STACK_BYTES);
            builder.spawn_scoped(scope, || parse(text)).unwrap();
        });
    }
});

fn parse(text: &str) {
    let (settings, item) = text.split_once('\0').unwrap_or(("", text));
    if let (Ok(settings), Ok(item)) = (settings.parse(), item.parse()) {
        expand(&settings, &item);
    }
}

fn expand(settings: &TokenStream, item: &TokenStream) {
    Runtime::of(settings).apply(service::attribute(settings.clone(), item.clone()));
    message::attribute(settings, item.clone());
    if let Ok(item) = syn::parse2::<syn::DeriveInput>(item.clone()) {
        Runtime::of_item(&item.attrs).apply(message::derive(&item));
        rpc_error::derive(&item);
    }
}
