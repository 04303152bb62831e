//! Gives each input to all parsers of short texts: addresses, tickets, keys, durations and sizes.
//! Printed values must be read back unchanged. No check opens a connection.

#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]
#![allow(
    unexpected_cfgs,
    reason = "the included files name features of their crates"
)]

#[path = "../../cli/src/target/address.rs"]
mod address;
#[path = "../../cli/src/error.rs"]
mod error;
#[path = "../../rpc/src/platform/proxy.rs"]
mod proxy;
#[path = "../../node/src/quoted.rs"]
mod quoted;
#[path = "../../cli/src/size.rs"]
mod size;
#[path = "../../cli/src/text.rs"]
mod text;

use std::{
    env,
    fmt::{Debug, Display},
    str::FromStr,
};

use blixard_rpc::{
    Metadata, NetworkConfig, Reach,
    call::KeyId,
    duration,
    observe::TraceContext,
    status::OneLine,
    transport::{
        grpc::GrpcPeer,
        iroh::{IrohPeer, parse_relay},
    },
};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(text) = text::read(data) {
        addresses(&text);
        proxies(&text);
        values(&text);
    }
});

fn addresses(text: &str) {
    round_trip::<GrpcPeer>(text);
    round_trip::<KeyId>(text);
    let _ = (address::Address::parse(text), address::parse_key(text));
    if let Ok(peer) = text.parse::<IrohPeer>() {
        let back: IrohPeer = peer.ticket().parse().unwrap();
        assert_eq!(back.id(), peer.id());
        let _ = NetworkConfig::new().reach_of(peer.address());
    }
    if let Ok(url) = parse_relay(text) {
        assert_eq!(parse_relay(url.as_str()).unwrap(), url);
        for relay in NetworkConfig::new()
            .reach(Reach::Relays(vec![url]))
            .relays()
        {
            assert!(relay.query_pairs().all(|(name, _)| name != "token"));
        }
    }
    let _ = NetworkConfig::new().relay_token(text);
}

/// Reads three lines as a proxy, its exceptions and a host.
fn proxies(text: &str) {
    let [url, exceptions, host] = text.lines().collect::<Vec<_>>()[..] else {
        return;
    };
    let variables = [("HTTPS_PROXY", url), ("NO_PROXY", exceptions)];
    for (name, value) in variables {
        // SAFETY: the only other thread is libFuzzer's, which does not read the environment.
        unsafe { env::set_var(name, value) };
    }
    if let Ok(Some(proxy)) = proxy::Proxy::of(host, true) {
        assert!(
            !proxy.to_string().contains('@'),
            "{proxy} shows credentials"
        );
    }
}

fn values(text: &str) {
    if let Some(value) = duration::parse(text) {
        let back = duration::parse(&format!("{}ms", value.as_millis()));
        assert_eq!(back.unwrap().as_millis(), value.as_millis());
    }
    if let Some(bytes) = size::parse(text) {
        assert_eq!(size::parse(&bytes.to_string()), Some(bytes));
    }
    assert!(!OneLine(text).to_string().contains(char::is_control));
    assert_eq!(
        serde_json::from_str::<String>(&quoted::quoted(text)).unwrap(),
        text
    );
    let mut metadata = Metadata::new();
    if metadata.append("traceparent", text.to_owned()).is_ok()
        && let Some(context) = TraceContext::extract(&metadata)
    {
        context.inject(&mut metadata);
        assert_eq!(TraceContext::extract(&metadata), Some(context));
    }
}

fn round_trip<T: FromStr + Display + Debug + PartialEq>(text: &str) {
    if let Ok(value) = text.parse::<T>() {
        assert_eq!(value.to_string().parse().ok(), Some(value));
    }
}
