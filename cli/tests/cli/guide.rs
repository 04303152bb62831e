//! Runs the commands of the guide's chapter "Other languages", and compares their output.

use std::{net::TcpListener, os::unix::fs::symlink};

use blixard_harness::tools::find;

use crate::user::{User, programs};

#[tokio::test]
async fn the_commands_print_what_the_chapter_shows() {
    let tools = [
        find("PYTHON_WITH_GRPC", "python/bin/python"),
        find("GRPCURL", "grpcurl/bin/grpcurl"),
        find("NODE_PACKAGES", "node"),
    ];
    // `tests/system/run` builds the example.
    let quickstart = find(
        "QUICKSTART",
        programs().join("examples/quickstart").to_str().unwrap(),
    );
    let ([Some(_), Some(_), Some(packages)], Some(quickstart)) = (tools, quickstart) else {
        return;
    };
    let mut user = User::new();
    symlink(packages.join("node_modules"), user.path("node_modules")).unwrap();
    let ports = [(); 2]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|it| it.local_addr().unwrap().port().to_string());
    let chapter = include_str!("../../../rpc/docs/guide/languages.md")
        .replace(":50051", &format!(":{}", ports[0]))
        .replace(":50052", &format!(":{}", ports[1]))
        .replace(
            "cargo run --example quickstart --",
            quickstart.to_str().unwrap(),
        );

    let (mut servers, mut commands) = (Vec::new(), 0);
    for (language, block) in chapter
        .split("```")
        .skip(1)
        .step_by(2)
        .map(|block| block.split_once('\n').unwrap())
    {
        if language != "console" {
            // The first line of a file is a comment with its name.
            user.write(block.split_whitespace().nth(1).unwrap(), block);
            continue;
        }
        for step in format!("\n{block}").split("\n$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
            let (variable, expected) = (
                if expected.starts_with("endpoint") {
                    "TICKET"
                } else {
                    "ADDRESS"
                },
                expected.trim_end(),
            );
            let printed = match command.strip_suffix(" &") {
                Some(command) => {
                    let (server, line) = user.start(variable, command).await;
                    servers.push(server);
                    line
                }
                None => user.ok(command).await,
            };
            let is_equal = expected
                .strip_suffix("..")
                .map_or(printed == expected, |start| printed.starts_with(start));
            assert!(is_equal, "{command} printed:\n{printed}");
            commands += 1;
        }
    }
    assert!(commands > 10);
}
