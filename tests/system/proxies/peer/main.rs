//! The test processes that are written in Rust: the server, our client, and unmodified tonic's client.
//!
//! ```text
//! proxied serve 127.0.0.1:PORT                            serves until its standard input is closed, then drains and exits
//! proxied serve 127.0.0.1:PORT MILLISECONDS               the same, with a maximum age of connections
//! proxied ours METHOD ADDRESS CHANNELS CALLERS CALLS      calls, as clients/load.py describes
//! proxied tonic METHOD ADDRESS CHANNELS CALLERS CALLS     the same with tonic
//! ```

mod load;
mod ours;
mod serve;
mod stock;

use std::env;

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["serve", address] => serve::serve(address, None).await,
        ["serve", address, age_ms] => serve::serve(address, Some(age_ms)).await,
        ["ours", ref plan @ ..] => load::run::<ours::Ours>(plan).await,
        ["tonic", ref plan @ ..] => load::run::<stock::Stock>(plan).await,
        _ => {
            panic!(
                "the arguments are those in the first lines of tests/system/proxies/peer/main.rs"
            )
        }
    }
}
