//! Tests for valid configurations, and for the reported mistakes.

use std::time::Duration;

use super::*;
use crate::setup::migration::{Carry, DualConfig, MigrationStrategy, Mode, Prefer};

const KEYS: &str = "expected one of `mode`, `reflection`, `allow_everyone`, `shutdown_grace`, `limits`, `iroh`, `grpc`, `migration`, `dual`";

fn variables(all: &[(&str, &str)]) -> Vec<(String, String)> {
    all.iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn parse(source: &str, environment: &[(&str, &str)]) -> Result<ServerConfig, ConfigError> {
    ServerConfig::parse(source, "DEMO", variables(environment))
}

#[track_caller]
fn wrong(source: &str, environment: &[(&str, &str)], says: &[&str]) {
    let error = parse(source, environment).expect_err("it is wrong");
    let error = error.to_string();
    let lines: Vec<&str> = error.lines().collect();
    assert_eq!(lines, says);
}

#[test]
fn dual_and_both_are_synonyms() {
    let with = |mode: &str, carry: &str| {
        let source = format!(
            "mode = '{mode}'\ngrpc.listen = '127.0.0.1:1'\nmigration.carry = '{carry}'\n\
             migration.services.'a.B' = {{ carry = '{carry}', prefer = 'grpc' }}"
        );
        format!("{:?}", parse(&source, &[]).unwrap())
    };
    assert_eq!(with("both", "dual"), with("dual", "both"));
}

#[test]
fn the_documentation_shows_the_defaults() {
    let page = include_str!("../../../docs/runner.toml");
    let shown = parse(page, &[]).unwrap();
    let least = "mode = 'dual'\nreflection = true\ngrpc.plaintext = false\ngrpc.listen = '127.0.0.1:50051'\ngrpc.compression = 'none'\niroh.relays = 'none'";
    let mut least = parse(least, &[]).unwrap();
    assert!(parse("mode = 'iroh'", &[]).unwrap().reflection);
    assert_eq!(least.dual, DualConfig::default());
    assert_eq!(least.migration, MigrationStrategy::default());
    least.migration = MigrationStrategy::default()
        .service("demo.v1.Billing", Carry::Grpc)
        .service("demo.v1.Search", Carry::Both(Prefer::Adaptive));
    assert_eq!(format!("{shown:?}"), format!("{least:?}"));
    // The commented-out settings on the page are valid, too. The files of relays would be read.
    let all: String = page
        .lines()
        .filter(|line| {
            !line.starts_with("# relay_ca_file") && !line.starts_with("# relay_token_file")
        })
        .map(|line| format!("{}\n", line.strip_prefix("# ").unwrap_or(line)))
        .collect();
    let all = parse(&all, &[]).unwrap();
    assert!(all.iroh_bind().is_some() && all.secret_key_file().is_some());
    assert!(all.tls().unwrap().client_authorities_file.is_some());
    let decoded_bytes = 64 << 20;
    assert_eq!(
        all.limits(),
        crate::SizeLimits::new().max_decoded_bytes(decoded_bytes)
    );
    let said = format!("{:?}", all.grpc.limits);
    assert!(!said.contains("None"), "{said}");
    #[cfg(feature = "iroh")]
    assert_eq!(all.network.liveness, Some(Default::default()));
    #[cfg(feature = "grpc")]
    for config in [all, least] {
        assert_eq!(
            config.grpc.limits.config(),
            crate::transport::grpc::GrpcConfig::default()
        );
    }
}

#[cfg(feature = "grpc")]
#[test]
fn an_interval_of_pings_alone_keeps_their_timeout() {
    let config = parse("mode = 'iroh'\ngrpc.limits.keep_alive = '1m'", &[]).unwrap();
    for (max_silence, timeout) in [(None, 75), (Some(9), 9)] {
        let pings = config
            .grpc
            .limits
            .keep_alive(max_silence.map(Duration::from_secs));
        let seconds = pings.map(|it| (it.interval.as_secs(), it.timeout.as_secs()));
        assert_eq!(seconds, Some((60, timeout)));
    }
}

#[cfg(feature = "iroh")]
#[test]
fn only_a_file_that_names_relays_has_any() {
    use crate::{NetworkConfig, Reach};

    let network = |line: &str| {
        parse(&format!("mode = 'iroh'\n{line}"), &[])
            .unwrap()
            .network
    };
    assert_eq!(
        format!("{:?}", network("")),
        format!("{:?}", NetworkConfig::new())
    );
    for line in [
        "",
        "iroh.bind = '0.0.0.0:1'",
        "iroh.relays = 'none'",
        "iroh.relays = []",
    ] {
        assert!(network(line).relay_map().is_empty(), "{line}");
    }
    assert_eq!(network("iroh.relays = 'n0'").reach, Some(Reach::Internet));
    assert_eq!(
        network("iroh.relays = ['https://a.example', 'https://b.example']")
            .relays()
            .len(),
        2
    );
    wrong(
        "mode = 'iroh'\niroh.relay_only = true",
        &[],
        &[
            r#"iroh.relay_only: it needs relays; set `relays` to the URLs of your relays, or to "n0" for the public ones"#,
        ],
    );
}

#[cfg(feature = "iroh")]
#[test]
fn mistakes_show_no_secrets() {
    for (line, variables) in [
        (
            "iroh.relays = ['https://r', 'https://u:hunter2@r/x']",
            &[][..],
        ),
        ("iroh.relays = 'r/x?token=hunter2'", &[]),
        ("iroh.relay_token = 'hunter2'", &[]),
        ("relay_token: hunter2", &[]),
        ("", &[("DEMO_IROH__RELAYS", "u:hunter2@r")]),
        ("", &[("DEMO_IROH__RELAY_TOKEN", "hunter2")]),
    ] {
        let error = parse(&format!("mode = 'iroh'\n{line}"), variables).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn the_environment_overrides_the_file() {
    let config = parse(
        "mode = \"dual\"\n[grpc]\nlisten = \"127.0.0.1:1\"\n[dual]\nsilence = \"1s\"",
        &[
            ("DEMO_MODE", "grpc"),
            ("DEMO_GRPC__LISTEN", "127.0.0.1:2"),
            ("DEMO_DUAL__GOOD_PROBES", "7"),
            ("DEMO_REFLECTION", "true"),
            ("DEMO_GRPC__WEB_ORIGINS", "*"),
            ("DEMO_GRPC__LIMITS__MAX_CALLS", "655"),
            ("DEMO_MIGRATION__PREFER", "grpc"),
            ("DEMO_MIGRATION__SERVICES__demo.v1.Greeter__CARRY", "grpc"),
            ("DEMOCRACY", "1"),
            ("PATH", "/bin"),
        ],
    )
    .unwrap();
    assert_eq!(config.mode, Mode::Grpc);
    assert!(config.reflection && format!("{:?}", config.grpc).contains("Any"));
    assert_eq!(config.grpc.listen.unwrap().0.port(), 2);
    #[cfg(feature = "grpc")]
    assert_eq!(config.grpc.limits.config().max_calls, 655);
    assert_eq!(
        (config.dual.good_probes, config.dual.silence),
        (7, Duration::from_secs(1))
    );
    assert_eq!(config.migration.of("demo.v1.Greeter"), Carry::Grpc);
    assert_eq!(
        config.migration.of("demo.v1.Other"),
        Carry::Both(Prefer::Grpc)
    );
}

#[test]
fn optional_settings_may_be_omitted() {
    let config = parse("mode = \"iroh\"", &[]).unwrap();
    assert!(
        config.grpc.listen.is_none()
            && config.iroh_bind().is_none()
            && config.secret_key_file().is_none()
    );
    let config = parse(
        "",
        &[("DEMO_MODE", "grpc"), ("DEMO_GRPC__LISTEN", "[::]:0")],
    )
    .unwrap();
    assert!(config.grpc.listen.unwrap().0.is_ipv6());
}

#[test]
fn each_mistake_names_the_key_the_value_and_what_is_allowed() {
    let address = "allowed is an IP address and a port, such as \"127.0.0.1:50051\" or \"[::]:0\"";
    let origins = "allowed is \"*\" for every page, or origins without a path and with commas between, such as \"https://app.example.org, http://localhost:8080\"";
    let many = "allowed is a number from 1 to 1000000";
    let time = "allowed is a time of at least 1ms, such as \"150ms\", \"2s\", \"1m\" or \"1h\"";
    for (line, says) in [
        ("mode = \"duall\"", "mode = \"duall\": allowed is \"grpc\", \"iroh\" or \"dual\"".to_owned()),
        ("mode = 3", "mode = 3: allowed is \"grpc\", \"iroh\" or \"dual\"".to_owned()),
        ("mode = [\"grpc\", \"iroh\"]", "mode = [\"grpc\", \"iroh\"]: allowed is \"grpc\", \"iroh\" or \"dual\"".to_owned()),
        ("mode = { a = 1 }", "mode = { a = 1 }: allowed is \"grpc\", \"iroh\" or \"dual\"".to_owned()),
        ("iroh.bind = \"localhost\"", format!("iroh.bind = \"localhost\": {address}")),
        ("iroh.relay_only = 1", "iroh.relay_only = 1: allowed is true or false".to_owned()),
        ("limits.max_mesage_bytes = 1", "limits.max_mesage_bytes: unknown field `max_mesage_bytes`, expected one of `max_message_bytes`, `max_metadata_bytes`, `max_decoded_bytes`, `max_inbound_bytes`; did you mean `max_message_bytes`?".to_owned()),
        ("iroh = 3", "iroh: invalid type: integer `3`, expected a section".to_owned()),
        ("grpc.tls.key_file = \"k\"", "grpc.tls: missing field `certificate_file`".to_owned()),
        ("reflection = \"on\"", "reflection = \"on\": allowed is true or false".to_owned()),
        ("grpc.compression = \"brotli\"", "grpc.compression = \"brotli\": allowed is \"gzip\", \"zstd\" or \"none\"".to_owned()),
        ("grpc.web_origins = \"app.example.org\"", format!("grpc.web_origins = \"app.example.org\": {origins}")),
        ("grpc.web_origins = \"https://a.org/page\"", format!("grpc.web_origins = \"https://a.org/page\": {origins}")),
        ("grpc.web_origins = \"\"", format!("grpc.web_origins = \"\": {origins}")),
        ("grpc.web_origins = \"https://a.org,\"", format!("grpc.web_origins = \"https://a.org,\": {origins}")),
        ("grpc.limits.max_connections = 0", format!("grpc.limits.max_connections = 0: {many}")),
        ("grpc.limits.max_calls_per_connection = -1", format!("grpc.limits.max_calls_per_connection = -1: {many}")),
        ("grpc.limits.max_calls = \"many\"", format!("grpc.limits.max_calls = \"many\": {many}")),
        ("grpc.limits.max_message_bytes = 1073741825", "grpc.limits.max_message_bytes = 1073741825: allowed is a number from 1 to 1073741824".to_owned()),
        ("grpc.limits.keep_alive = 20", format!("grpc.limits.keep_alive = 20: {time}")),
        ("grpc.limits.x = 1", "grpc.limits.x: unknown field `x`, expected one of `max_connections`, `max_connections_per_address`, `max_connections_per_identity`, `max_handshakes`, `max_handshakes_per_address`, `handshake_timeout`, `max_calls`, `max_calls_per_connection`, `max_message_bytes`, `max_inbound_bytes`, `keep_alive`, `keep_alive_timeout`".to_owned()),
        ("shutdown_grace = 10", format!("shutdown_grace = 10: {time}")),
        ("shutdown_grace = \"0s\"", format!("shutdown_grace = \"0s\": {time}")),
        ("shutdown_grace = \"99999999999999999999h\"", format!("shutdown_grace = \"99999999999999999999h\": {time}")),
        ("dual.silence = \"a while\"", format!("dual.silence = \"a while\": {time}")),
        ("dual.good_probes = 0", "dual.good_probes = 0: allowed is a number from 1 to 1000".to_owned()),
        ("migration.carry = \"tcp\"", "migration.carry = \"tcp\": allowed is \"iroh\", \"grpc\" or \"both\"".to_owned()),
        ("migration.services.\"a.B\".prefer = \"tcp\"", "migration.services.\"a.B\".prefer = \"tcp\": allowed is \"iroh\", \"grpc\" or \"adaptive\"".to_owned()),
        ("migration.services.\"a.B\" = \"grpc\"", "migration.services.\"a.B\": invalid type: string \"grpc\", expected a section".to_owned()),
        ("migration.services.\"a.B\".cary = \"grpc\"", "migration.services.\"a.B\".cary: unknown field `cary`, expected `carry` or `prefer`; did you mean `carry`?".to_owned()),
        ("[duel]", format!("duel: unknown field `duel`, {KEYS}; did you mean `dual`?")),
    ] {
        let mode = if line.starts_with("mode") { "" } else { "mode = \"dual\"" };
        let source = format!("{mode}\ngrpc.listen = \"0.0.0.0:0\"\n\n{line}\n");
        wrong(&source, &[], &[&format!("TOML:4: {says}")]);
    }
}

#[test]
fn contradictory_settings_are_reported() {
    wrong(
        "mode = 'iroh'\ndual.longest_cool_down = '1ms'",
        &[],
        &[
            "dual.longest_cool_down: 1ms is less than cool_down, which is 1s; it must be at least as long",
        ],
    );
    wrong(
        "mode = \"iroh\"\n[migration.services.\"a.B\"]\ncarry = \"grpc\"\nprefer = \"iroh\"",
        &[],
        &[
            "migration.services.\"a.B\".prefer: with carry = \"grpc\" there is no choice of transports: remove this key, or set carry = \"both\"",
        ],
    );
}

#[test]
fn missing_settings_are_reported() {
    wrong(
        "",
        &[],
        &["mode: it is required, but missing; allowed is \"grpc\", \"iroh\" or \"dual\""],
    );
    for mode in ["grpc", "dual"] {
        wrong(
            &format!("mode = {mode:?}"),
            &[],
            &[
                "grpc.listen: it is required, but missing; allowed is an IP address and a port, such as \"127.0.0.1:50051\" or \"[::]:0\"",
            ],
        );
    }
}

#[test]
fn mistakes_of_the_environment_name_the_variable() {
    let file = "mode = \"iroh\"";
    for (name, value, says) in [
        (
            "DEMO_MODE",
            "x",
            "DEMO_MODE: mode = \"x\": allowed is \"grpc\", \"iroh\" or \"dual\"",
        ),
        (
            "DEMO_MOD",
            "x",
            &format!("DEMO_MOD: mod: unknown field `mod`, {KEYS}; did you mean `mode`?"),
        ),
        (
            "DEMO_DUAL",
            "x",
            "DEMO_DUAL: dual: invalid type: string \"x\", expected a section",
        ),
        (
            "DEMO_MODE__X",
            "x",
            "DEMO_MODE__X: a setting cannot contain other keys",
        ),
        (
            "DEMO_",
            "x",
            &format!("DEMO_: \"\": unknown field ``, {KEYS}"),
        ),
    ] {
        wrong(file, &[(name, value)], &[says]);
    }
    wrong(
        "mode = \"iroh\"\n[dual]\nsilence = \"1s\"",
        &[("DEMO_DUAL", "x")],
        &["DEMO_DUAL: this is a section; a variable sets a single key within it"],
    );
}

#[test]
fn invalid_toml_is_reported_with_its_line() {
    let error = parse("mode = \"dual\"\n\nmode = \"iroh\"\n", &[]).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("TOML:3: mode: this is not TOML: "),
        "{error}"
    );
    let error = parse("mode =\n", &[]).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("TOML:1: mode: this is not TOML: "),
        "{error}"
    );
}

#[test]
fn a_missing_file_is_named() {
    let error = ServerConfig::load(Some("/nowhere/runner.toml".as_ref()), "NO_SUCH_PREFIX", &[]);
    let error = error.unwrap_err().to_string();
    assert!(
        error.starts_with("/nowhere/runner.toml: the file cannot be read: "),
        "{error}"
    );
}

#[test]
fn a_file_may_contain_settings_of_the_program() {
    let path = std::env::temp_dir().join(format!("blixard-beside-{}.toml", std::process::id()));
    std::fs::write(&path, "mode = \"iroh\"\n[node]\nid = 1\n[vm]\n").unwrap();
    let load = |own| ServerConfig::load(Some(&path), "NO_SUCH_PREFIX", own);
    let (both, one) = (load(&["node", "vm"]), load(&["node"]));
    std::fs::remove_file(&path).unwrap();
    assert_eq!(both.unwrap().mode, Mode::Iroh);
    let error = one.unwrap_err().to_string();
    assert!(error.contains(":4: vm: unknown field `vm`"), "{error}");
}

#[cfg(all(unix, feature = "iroh", feature = "grpc-tls"))]
#[tokio::test]
async fn a_secret_key_that_others_can_read_is_refused() {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    let folder = std::env::temp_dir().join(format!("blixard-keys-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(folder.join("certificate"), signed.cert.pem()).unwrap();
    fs::write(folder.join("tls"), signed.signing_key.serialize_pem()).unwrap();
    fs::write(folder.join("iroh"), "07".repeat(32)).unwrap();
    // Kubernetes mounts a secret as a link.
    std::os::unix::fs::symlink("iroh", folder.join("link")).unwrap();
    let file = |name: &str| folder.join(name).display().to_string();
    let (certificate, tls, iroh, link) =
        (file("certificate"), file("tls"), file("iroh"), file("link"));
    let bind = "bind = \"127.0.0.1:0\"\nrelays = \"none\"";
    for (settings, setting, path) in [
        (
            format!("mode = \"iroh\"\n[iroh]\n{bind}\nsecret_key_file = {iroh:?}"),
            "iroh.secret_key_file",
            &iroh,
        ),
        (
            format!("mode = \"iroh\"\n[iroh]\n{bind}\nsecret_key_file = {link:?}"),
            "iroh.secret_key_file",
            &link,
        ),
        (
            format!(
                "mode = \"grpc\"\n[grpc]\nlisten = \"127.0.0.1:0\"\ntls = {{ certificate_file = {certificate:?}, key_file = {tls:?} }}"
            ),
            "grpc.tls.key_file",
            &tls,
        ),
    ] {
        let config = parse(&settings, &[]).unwrap();
        for mode in [0o644, 0o604, 0o600, 0o400] {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
            let started = config.runner(crate::Router::new()).await;
            if mode & 0o077 == 0 {
                started.unwrap();
                continue;
            }
            let error = started.unwrap_err().to_string();
            let command = format!("chmod 600 {path}");
            assert!(
                error.starts_with(setting) && error.contains(&command),
                "{error}"
            );
        }
    }
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn each_mistake_is_one_line() {
    wrong(
        "mode = \"iroh\"\nshutdown_grace = \"\"\"\nsoon\nERROR forged\"\"\"",
        &[],
        &[
            r#"TOML:2: shutdown_grace = """\nsoon\nERROR forged""": allowed is a time of at least 1ms, such as "150ms", "2s", "1m" or "1h""#,
        ],
    );
}

#[cfg(feature = "iroh")]
#[tokio::test]
async fn only_max_silence_replaces_the_limit_of_the_router() {
    for (line, seconds) in [
        ("", 300),
        ("ping_interval = '2s'", 300),
        ("max_silence = '75s'", 75),
        ("max_silence = '9s'", 9),
    ] {
        let config = parse(
            &format!("mode = 'iroh'\n[iroh]\nbind = '127.0.0.1:0'\n{line}"),
            &[],
        )
        .unwrap();
        let router = crate::Router::new().max_silence(Duration::from_secs(300));
        let running = config.runner(router).await.unwrap().start().unwrap();
        assert_eq!(
            running.gates.router.max_silence,
            Some(Duration::from_secs(seconds)),
            "{line}"
        );
        running.shutdown(Duration::ZERO).await;
    }
}
