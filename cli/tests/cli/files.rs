//! Keys, saved targets, files from other systems, and the help.

use std::{fs, os::unix::fs::PermissionsExt as _};

use crate::user::User;

const TARGETS: &str = ".config/blixard/targets.toml";

#[tokio::test]
async fn a_key_is_private_and_is_never_replaced() {
    let user = User::new();
    user.fails("blixard key show", 2, "blixard key new").await;
    let key = user.ok("blixard key new").await;
    assert_eq!(
        user.path(".config/blixard/key")
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    user.fails("blixard key new", 2, "it exists").await;
    assert_eq!(user.ok("blixard key show").await, key);
    let ticket = user.json(&format!("blixard ticket show $(blixard ticket new {key} --address [::1]:7 --relay https://relay.example)")).await;
    assert!(
        ticket["key"] == *key
            && ticket["addresses"][0] == "[::1]:7"
            && ticket["relays"][0] == "https://relay.example/",
        "{ticket}"
    );
    user.fails(
        &format!("blixard ticket new {key} --relay https://relay.example/eu 2>&1 | sed -n 1p >&2"),
        2,
        "would ignore this path",
    )
    .await;
    user.fails(
        "chmod 644 .config/blixard/key; blixard key show",
        2,
        "chmod 600",
    )
    .await;
}

#[tokio::test]
async fn changes_of_targets_lose_nothing() {
    let user = User::new();
    user.write(
        "dotfiles.toml",
        "# production\n[prod]\ntarget = 'unix:/run/a' # by hand\n",
    );
    user.ok(&format!(
        "mkdir -p .config/blixard; ln -s ~/dotfiles.toml {TARGETS}"
    ))
    .await;
    user.ok("for n in 1 2 3 4 5 6; do blixard target add node.$n unix:$n & done; wait; blixard target rm node.1").await;
    assert_eq!(
        user.json("blixard target ls")
            .await
            .as_array()
            .unwrap()
            .len(),
        6
    );
    let text = fs::read_to_string(user.path("dotfiles.toml")).unwrap();
    assert!(
        text.starts_with("# production\n[prod]\ntarget = 'unix:/run/a' # by hand\n")
            && text.contains("node.6"),
        "{text}"
    );
    user.fails("blixard target add prod unix:b", 2, "--force")
        .await;
    user.fails("blixard list prdo", 2, "did you mean prod?")
        .await;

    user.write(TARGETS, "[prod]\ntarget = 'unix:a'\nkeyfile = 'a'");
    user.fails(
        "blixard list prod",
        2,
        "`keyfile` is unknown; allowed are target, key_file",
    )
    .await;
    let broken = "[prod]\ntarget = “unix:a”";
    user.write(TARGETS, broken);
    user.fails("blixard target add other unix:b", 2, "targets.toml: line 2")
        .await;
    assert_eq!(fs::read_to_string(user.path(TARGETS)).unwrap(), broken);
}

#[tokio::test]
async fn files_of_windows_editors_are_read() {
    let user = User::with_server().await;
    let files = [
        (TARGETS, format!("[demo]\ntarget = '{}'\n", user.ok("echo $URL").await)),
        ("request.json", "{\n\"name\": \"Zoë\"}\n".into()),
        ("api/text.proto", "syntax = 'proto3';\nmessage Who { string name = 1; } message Text { string text = 1; }".into()),
        ("api/probe.proto", "syntax = 'proto3';\npackage foreign.v1; import 'api/text.proto'; service Probe { rpc Greet(Who) returns (Text); }".into()),
    ];
    for is_utf16 in [false, true] {
        for (name, text) in &files {
            let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            user.write(
                name,
                if is_utf16 {
                    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
                } else {
                    text.into_bytes()
                },
            );
        }
        let response = user.ok("blixard call demo Greet @request.json --proto api/probe.proto --proto api/text.proto").await;
        assert_eq!(response, r#"{"text":"Hello, Zoë!"}"#);
    }
}

#[tokio::test]
async fn every_command_has_a_man_page_and_an_example() {
    let user = User::new();
    let pages = user.ok("blixard man pages && ls pages").await;
    assert!(pages.contains("blixard-target-add.1"), "{pages}");
    for command in pages
        .lines()
        .map(|page| page.trim_end_matches(".1").replace('-', " "))
        .map(|command| {
            command
                .replace("replace authority", "replace-authority")
                .replace("stop guests", "stop-guests")
        })
    {
        let help = user.ok(&format!("{command} --help")).await;
        assert!(help.contains(&format!("Examples:\n  {command}")), "{help}");
    }
    let completed = "source <(blixard completions bash); COMP_WORDS=(blixard doc) COMP_CWORD=1; _blixard blixard doc blixard; echo $COMPREPLY";
    assert_eq!(user.ok(completed).await, "doctor");
    assert_eq!(user.run("blixard call").await.0, 2);
}
