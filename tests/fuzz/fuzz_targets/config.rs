//! Reads files that users write: service configs, TOML, certificates, and requests and saved
//! targets of the command line. The first byte selects the format.

#![no_main]
#![allow(dead_code, reason = "the included files have more than their parsers")]

#[path = "../../../cli/src/target/address.rs"]
mod address;
#[path = "../../../cli/src/target/credentials.rs"]
mod credentials;
#[path = "../../../cli/src/error.rs"]
mod error;
#[path = "../../../node/src/config/file.rs"]
mod file;
#[path = "../../../cli/src/target/folder.rs"]
mod folder;
#[path = "../../../cli/src/input.rs"]
mod input;
#[path = "../../../cli/src/names.rs"]
mod names;
#[path = "../../../node/src/config/rebinding.rs"]
mod rebinding;
#[path = "../../../cli/src/target/saved.rs"]
mod saved;
mod support;
#[path = "../../../cli/src/text.rs"]
mod text;
#[path = "../../../node/src/certificates/x509.rs"]
mod x509;

use std::{env, fs, net::SocketAddr};

use blixard_rpc::{
    NetworkConfig, SizeLimits,
    middleware::CallPolicy,
    runner::ServerConfig,
    transport::grpc::{ClientTls, ServerTls},
};
use serde::{Deserialize, de::IgnoredAny};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let [kind, input @ ..] = data {
        let checks = [
            service_config,
            settings,
            certificates,
            requests,
            saved_targets,
            page,
        ];
        checks[usize::from(*kind) % checks.len()](input);
    }
});

fn service_config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if CallPolicy::from_json(&text).is_ok() {
        serde_json::from_str::<IgnoredAny>(text.trim_start_matches('\u{feff}')).unwrap();
    }
}

fn settings(data: &[u8]) {
    let (text, path) = (
        String::from_utf8_lossy(data),
        support::file("input.toml", data),
    );
    // The settings would open the files that the keys `*_file` name. An escape can hide such a key.
    if !text.to_lowercase().contains("_file") && !text.contains('\\') {
        let _ = ServerConfig::load(Some(&path), PREFIX, &[]).map_err(|error| error.to_string());
        let variables = text.lines().filter_map(|line| line.split_once('='));
        let _ = ServerConfig::parse(
            "",
            PREFIX,
            variables.map(|(name, value)| (name.into(), value.into())),
        );
    }
    if let Err(mistake) = file::ConfigFile::read(&path).and_then(|it| it.parse::<Settings>()) {
        assert!(!mistake.contains(char::is_control), "{mistake:?}");
    }
}

/// Causes the mistakes for which a node gives hints.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    listen: SocketAddr,
}

fn certificates(data: &[u8]) {
    // The encoded copy lets mutations reach the DER within PEM.
    let encoded = pem::encode(&pem::Pem::new("CERTIFICATE", data));
    for content in [data, encoded.as_bytes()] {
        let _ = ClientTls::new(content);
        let _ = NetworkConfig::new().relay_ca(content);
        for fields in x509::Fields::of_pem(&String::from_utf8_lossy(content)).unwrap_or_default() {
            assert!(x509::key_bytes(&fields.public_key).is_some());
        }
    }
    let _ = ServerTls::new(CERTIFICATE, data);
}

fn requests(data: &[u8]) {
    let path = support::file("input.json", data);
    let mut values = input::Input::File(path).values(SizeLimits::new());
    while let Some(Ok(value)) = values.blocking_recv() {
        serde_json::from_str::<IgnoredAny>(value.get()).unwrap();
    }
}

fn saved_targets(data: &[u8]) {
    // SAFETY: the other threads, of libFuzzer and of `requests`, do not read the environment.
    unsafe { env::set_var("XDG_CONFIG_HOME", support::folder()) };
    fs::create_dir_all(support::folder().join("blixard")).unwrap();
    support::file("blixard/targets.toml", data);
    if let Ok(targets) = saved::Targets::read() {
        for name in targets.names() {
            let _ = targets.get(&name);
        }
        let _ = targets.get("unknown");
    }
}

/// Reads the first line as the header `Host`, and the rest as the settings of the status page.
fn page(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (host, settings) = text.split_once('\n').unwrap_or((&text, ""));
    let settings = file::ConfigFile::read(&support::file("input.toml", settings.as_bytes()))
        .and_then(|it| rebinding::PageSettings::of(&it));
    if let Ok(request) = http::Request::get("/").header("host", host).body(()) {
        settings.unwrap_or_default().permits(&request);
    }
}

const PREFIX: &str = "FUZZED";
const CERTIFICATE: &[u8] = include_bytes!("../../compat/stored/format-1/relays/relay-ca.pem");
