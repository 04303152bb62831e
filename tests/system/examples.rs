//! Runs the examples that need Python or the hosts of a node, and checks the output that their page promises.

use std::{env::consts::EXE_SUFFIX, path::Path, process::Command};

use blixard_harness::tools::{find, installed, skip};

#[test]
fn expose() {
    let Some(mut example) = example("expose") else {
        return;
    };
    let mut expected = vec!["tonic over iroh:  Serving"];
    if let Some(python) = find("PYTHON_WITH_GRPC", "python/bin/python") {
        example.env("PYTHON_WITH_GRPC", python);
        expected.push(r#"Python over iroh: ["k", "e", "y"]"#);
    }
    check(example, &expected);
}

#[test]
fn image_share() {
    let Some(example) = example("image_share") else {
        return;
    };
    check(
        example,
        &[
            "two nodes share an image of 192 MiB",
            "node two has it, and says it is ",
            "node one is killed",
            "it is here, every byte verified: 201326592 bytes",
            "changed = false",
        ],
    );
}

/// Without QEMU, the example asks for its installation and exits successfully.
#[test]
fn vm() {
    let Some(example) = example("vm") else {
        return;
    };
    let expected: &[&str] = if installed("qemu-system-x86_64") {
        &[
            "READY",
            "the guest answers: PONG",
            "Running -> Paused",
            "Stopping -> Stopped",
            "demo is gone",
        ]
    } else {
        &["there is no qemu-system-x86_64", "install QEMU"]
    };
    check(example, expected);
}

/// Returns a command for the example, or reports that the test is skipped.
pub(crate) fn example(name: &str) -> Option<Command> {
    let built = Path::new(env!("CARGO_BIN_EXE_roamer"));
    let path = built.with_file_name(format!("examples/{name}{EXE_SUFFIX}"));
    if !path.is_file() {
        skip(&format!(
            "the example `{name}` is missing; `tests/system/run` builds it"
        ));
        return None;
    }
    Some(Command::new(path))
}

/// Runs an example, which must succeed and print the expected lines.
fn check(mut example: Command, expected: &[&str]) {
    let output = example.output().unwrap();
    let [printed, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(
        output.status.success(),
        "{example:?} ended with {}\n{printed}\n{errors}",
        output.status
    );
    for line in expected {
        assert!(
            printed.contains(line),
            "{example:?} did not print {line:?}, but:\n{printed}"
        );
    }
}
