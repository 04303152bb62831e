//! `node check` with files as people write them.

use std::{fs, process::Command};

use blixard_harness::folder::Folder;
use blixard_node::admin::init::init;

use crate::BLIXARD;

#[test]
fn mistakes_are_reported_with_file_key_and_cause() {
    let folder = Folder::new("check");
    init(folder.path(), 2).unwrap();
    let file = folder.path().join("node-1.toml");
    let right = fs::read_to_string(&file).unwrap();
    let check = |content: &[u8]| {
        fs::write(&file, content).unwrap();
        let output = Command::new(BLIXARD)
            .args(["node", "check"])
            .arg(&file)
            .output()
            .unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    for valid in [
        right.clone(),
        format!("\u{feff}{right}"),
        right.replace('\n', "\r\n"),
        right
            .replace("\"dual\"", "\"both\"")
            .replace("carry = \"grpc\"", "carry = \"both\""),
        right.replace("carry = \"grpc\"", "carry = \"dual\""),
    ] {
        assert_eq!(check(valid.as_bytes()), (Some(0), String::new()));
    }
    let plain: String = right
        .replace("listen = \"127.0.0.1", "listen = \"0.0.0.0")
        .lines()
        .filter(|line| {
            !["[grpc.tls]", "certificate_file", "key_file", "client_auth"]
                .iter()
                .any(|key| line.starts_with(key))
        })
        .map(|line| {
            format!(
                "{}\n",
                line.replace("carry = \"grpc\"", "carry = \"iroh\"")
                    .replace("carry = \"dual\"", "carry = \"iroh\"")
            )
        })
        .collect();
    for valid in [
        right.replace("listen = \"127.0.0.1", "listen = \"0.0.0.0"),
        plain.replace("[grpc]", "[grpc]\nplaintext = true"),
    ] {
        assert_eq!(check(valid.as_bytes()), (Some(0), String::new()));
    }
    let with = |from, to| right.replacen(from, to, 1).into_bytes();
    for (content, parts) in [
        (Vec::new(), ["no settings", "node init"]),
        (
            right.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            ["not UTF-8", "save it as UTF-8"],
        ),
        (with("\"dual\"", "“dual”"), [":1: mode", "curly quotes"]),
        (with("[node]", "[Node]"), ["`Node`", "did you mean `node`?"]),
        (
            with("metrics =", "metrcs ="),
            ["node.metrcs", "did you mean `metrics`?"],
        ),
        (
            with("metrics = \"127.0.0.1", "metrics = \"localhost"),
            ["node.metrics", "an IP address"],
        ),
        (
            with("[vm]", "[log]\nlevel = 'degub'\n[vm]"),
            ["log.level", "did you mean `debug`?"],
        ),
        (plain.into_bytes(), ["grpc.listen", "`plaintext = true`"]),
        (with("id = 2", "id = 1"), ["members[1]", "same id"]),
        (with("id = 1", "id = 2"), ["node.id = 2", "another key"]),
        (with("1/key.pem", "2/key.pem"), ["grpc.tls", "key"]),
        (
            with("1/secret", "1/missing"),
            ["iroh.secret_key_file", "1/missing"],
        ),
        (
            with("secret_key_file", "# secret_key_file"),
            ["iroh.secret_key_file is missing", "new key"],
        ),
        (
            with("peers.toml", "missing.toml"),
            ["node.access", "missing.toml"],
        ),
    ] {
        let (code, error) = check(&content);
        assert_eq!(
            (code, error.lines().count()),
            (Some(1), 1),
            "{parts:?}: {error}"
        );
        assert!(
            error.contains("node-1.toml") && parts.iter().all(|it| error.contains(it)),
            "{parts:?}: {error}"
        );
    }
    assert!(!folder.path().join("1/data").exists() && !folder.path().join("1/missing").exists());
}
