//! Gives each input to all parsers of short texts: addresses, tickets, keys, durations, sizes,
//! arguments, announcements and responses of proxies. Printed values must be read back unchanged.
//! No check opens a connection or looks up a name.

#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]
#![allow(
    unexpected_cfgs,
    reason = "the included files name features of their crates"
)]

// `disk_files` imports `vm::Vm` from that crate.
extern crate self as blixard_services;

#[path = "../../../cli/src/target/address.rs"]
mod address;
#[path = "../../../node/src/backup/disk_files.rs"]
mod disk_files;
#[path = "../../../cli/src/error.rs"]
mod error;
#[path = "../../../cli/src/flags.rs"]
mod flags;
#[path = "../../../node/src/admin/host_address.rs"]
mod host_address;
#[path = "../../../node/src/admin/host_names.rs"]
mod host_names;
#[path = "../../../rpc/src/platform/proxy.rs"]
mod proxy;
#[path = "../../../node/src/quoted.rs"]
mod quoted;
#[path = "../../../rpc/src/setup/discovery/services.rs"]
mod services;
#[path = "../../../cli/src/size.rs"]
mod size;
#[path = "../../../cli/src/text.rs"]
mod text;
#[path = "../../../rpc/src/transport/grpc/client/tunnel.rs"]
mod tunnel;
#[path = "support/vm.rs"]
mod vm;

use std::{
    env,
    ffi::OsString,
    fmt::{Debug, Display},
    net::{Ipv4Addr, SocketAddr},
    pin::pin,
    str::FromStr,
    task::{Context, Poll, Waker},
};

use blixard_rpc::{
    Code, Group, Metadata, NetworkConfig, Reach,
    call::KeyId,
    internal::parse_duration,
    observe::TraceContext,
    status::{OneLine, without_secrets},
    transport::{
        grpc::GrpcPeer,
        iroh::{IrohPeer, parse_relay},
    },
};
use clap::{Args as _, FromArgMatches as _};
use proxy as platform;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    proxy_response(data);
    if let Ok(text) = text::read(data) {
        addresses(&text);
        group(&text);
        announcement(&text);
        hosts(&text);
        disks(&text);
        long_flags(&text);
        proxies(&text);
        values(&text);
    }
});

fn addresses(text: &str) {
    round_trip::<GrpcPeer>(text);
    round_trip::<KeyId>(text);
    let _ = (address::Address::parse(text), address::parse_key(text));
    // The child would start only with a connection.
    let _ = address::Address::child(text);
    assert!(!without_secrets(&format!("http://user:\0{text}@host")).contains('\0'));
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

/// Reads a list of targets. A group refuses `or` after it has parsed them, so it dials none.
fn group(text: &str) {
    let refused = ready(Group::connect([text]).lazy().or("")).unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
}

fn announcement(text: &str) {
    let Some((mut names, _)) = services::parse(text) else {
        return;
    };
    assert!(names.concat().bytes().all(|it| it.is_ascii_graphic()));
    let written = services::list(names.iter().map(String::as_str));
    assert!("user-data=".len() + written.len() <= 255);
    let (back, has_more) = services::parse(&written).unwrap();
    names.retain(|it| !it.starts_with("grpc.reflection."));
    assert_eq!(has_more, back != names);
}

/// Reads the text as `node-ID=HOST`, and each line as `ID=HOST`.
fn hosts(text: &str) {
    if let Ok(host) = text.parse::<host_names::Host>() {
        assert_eq!(format!("node-{}={}", host.id, host.names.join(",")), text);
    }
    let resolve = |name: &str| match name {
        "localhost" => vec![Ipv4Addr::LOCALHOST.into()],
        _ => Vec::from_iter(name.parse().ok()),
    };
    let arguments = Vec::from_iter(text.lines().map(str::to_owned));
    if let Ok(hosts) = host_address::parse_hosts(&arguments, resolve) {
        assert_eq!(hosts.len(), arguments.len());
        for host in hosts.values() {
            let url = host.url("https://a:7/").unwrap();
            url.parse::<GrpcPeer>().unwrap();
        }
    }
    let host = host_address::Host::parse("::1", resolve).unwrap();
    if let Some(socket) = host.socket(text) {
        assert_ne!(socket.parse::<SocketAddr>().unwrap().port(), 0);
    }
}

/// Reads the first line as the disks of a machine, and each other line as a value of `--disk`.
fn disks(text: &str) {
    let Some((images, files)) = text.split_once('\n') else {
        return;
    };
    let command = disk_files::DiskFiles::augment_args(clap::Command::new("").no_binary_name(true));
    let arguments = files.lines().map(|it| format!("--disk={it}"));
    let matches = command.try_get_matches_from(arguments).unwrap();
    let chosen = disk_files::DiskFiles::from_arg_matches(&matches).unwrap();
    let mut vm = vm::Vm::with_disks(images);
    if chosen.apply(&mut vm, &[1], &mut Vec::new()).is_ok() {
        assert_eq!(vm.spec.disks.len(), files.lines().count());
        for disk in vm.spec.disks {
            assert!(files.lines().any(|it| it.ends_with(&disk.image)));
        }
    }
}

/// Reads each line as an argument. No flag may get a third dash.
fn long_flags(text: &str) {
    let arguments = Vec::from_iter(text.lines().map(OsString::from));
    for is_long in [flags::is_of_grpcurl, flags::is_word] {
        let once = flags::with_two_dashes(&arguments, is_long);
        assert_eq!(flags::with_two_dashes(&once, is_long), once);
    }
}

/// Reads a response to `CONNECT`. A final head that httparse accepts must end at the same byte.
fn proxy_response(data: &[u8]) {
    let mut rest = data;
    let status = ready(tunnel::status(&mut rest));
    let (mut start, limit) = (0, data.len().min(tunnel::MAX_HEAD_BYTES));
    let mut headers = vec![httparse::EMPTY_HEADER; data.len() / 2];
    loop {
        let mut response = httparse::Response::new(&mut headers);
        let expected = httparse::ParserConfig::default()
            .allow_multiple_spaces_in_response_status_delimiters(true)
            .ignore_invalid_headers_in_responses(true)
            .parse_response(&mut response, &data[start..limit]);
        let is_interim = matches!(response.code, Some(100 | 102..200));
        match expected {
            Ok(httparse::Status::Complete(length)) if is_interim => {
                start += length;
                continue;
            }
            Ok(httparse::Status::Complete(length)) => {
                assert_eq!(
                    (status.ok(), rest),
                    (response.code, &data[start + length..])
                );
            }
            Ok(httparse::Status::Partial) => assert!(status.is_err()),
            // The tunnel does not check the headers.
            Err(_) => assert!(is_interim || status.is_err() || status.ok() == response.code),
        }
        return;
    }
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
    if let Some(value) = parse_duration(text) {
        let back = parse_duration(&format!("{}ms", value.as_millis()));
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

/// Polls a future once. Without a runtime, the future cannot use the network.
fn ready<T>(future: impl IntoFuture<Output = T>) -> T {
    match pin!(future.into_future()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("a parser waits"),
    }
}
