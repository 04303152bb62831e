//! Compares the code of the tutorial with its example, and runs the commands of the page.

use std::{
    os::unix::fs::symlink,
    time::{Duration, Instant},
};

use blixard_harness::tools::skip;
use tokio::time::sleep;

use crate::user::{PATIENCE, User, programs};

// Runs the simulated test of the page without linking another program.
#[allow(dead_code, reason = "`main` runs in the example")]
#[path = "../../../examples/tutorial.rs"]
mod example;

#[test]
fn the_page_shows_the_whole_example() {
    let shown = Vec::from_iter(blocks("rust")).join("\n");
    for (shown, compiled) in shown.lines().zip(EXAMPLE.lines()) {
        assert_eq!(shown, compiled);
    }
    assert_eq!(shown.lines().count(), EXAMPLE.lines().count());
}

#[tokio::test]
async fn the_commands_print_what_the_page_shows() {
    let program = programs().join("examples/tutorial");
    if !program.exists() {
        return skip("the example `tutorial` is missing; `tests/system/run` builds it");
    }
    let user = User::new();
    symlink(program, user.path("fleet")).unwrap();
    let session = format!("\n{}", String::from_iter(blocks("console")))
        .replace("cargo run -q --", "./fleet")
        .replace("127.0.0.1:4919", "127.0.0.1:0");

    let mut jobs = Vec::new();
    for step in session.split("\n$ ").skip(1) {
        let (command, mut expected) = step.split_once('\n').unwrap_or((step, ""));
        if command == "cargo test" {
            let name = expected.split(' ').nth(1).unwrap();
            assert!(EXAMPLE.contains(&format!("#[test]\nfn {name}()")), "{name}");
        } else if let Some(command) = command.strip_suffix(" &") {
            let mut job = user.spawn(command);
            assert_eq!(job.line().await, expected, "{command}");
            jobs.push(job);
        } else {
            // The agents, which are the jobs after the hub, print to the reader's terminal too.
            let mut notices = Vec::new();
            while expected.starts_with("notice:") {
                let (notice, rest) = expected.split_once('\n').unwrap();
                notices.push(notice);
                expected = rest;
            }
            check(&user, command, expected).await;
            for (agent, notice) in notices.into_iter().enumerate() {
                assert_eq!(jobs[1 + agent].line().await, notice);
            }
        }
    }
    assert_eq!(jobs.len(), 3, "a hub and two agents have run");
}

/// Runs a command, and checks its output and whether it fails.
async fn check(user: &User, command: &str, expected: &str) {
    let must_fail = expected.to_lowercase().starts_with("error:");
    let started = Instant::now();
    loop {
        let (code, printed, _) = user.run(&format!("exec 2>&1; {command}")).await;
        assert_eq!(code != 0, must_fail, "{command} printed:\n{printed}");
        let (lines, patterns) = (lines(&printed), lines(expected));
        let mut pairs = lines.iter().zip(&patterns);
        if lines.len() == patterns.len() && pairs.all(|(line, pattern)| matches(line, pattern)) {
            return;
        }
        // On a loaded machine, the hub can suspect a healthy connection for a moment.
        let may_change = command.starts_with("blixard inspect") && started.elapsed() < PATIENCE;
        assert!(may_change, "{command} printed:\n{printed}");
        sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the lines of a text without the padding of their columns.
fn lines(text: &str) -> Vec<String> {
    let unpadded = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    text.lines().map(unpadded).collect()
}

/// Returns whether a line matches a pattern in which `..` stands for any text.
fn matches(line: &str, pattern: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once("..") else {
        return line == pattern;
    };
    line.strip_prefix(start).is_some_and(|rest| {
        let mut ends = (0..=rest.len()).filter_map(|at| rest.get(at..));
        ends.any(|end| matches(end, pattern))
    })
}

/// Returns the page's code blocks in this language.
fn blocks(language: &str) -> impl Iterator<Item = &'static str> {
    let all = PAGE.split("```").skip(1).step_by(2);
    all.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

const PAGE: &str = include_str!("../../../docs/TUTORIAL.md");
const EXAMPLE: &str = include_str!("../../../examples/tutorial.rs");
