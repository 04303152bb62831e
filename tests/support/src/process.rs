//! Runs a test in a process of its own, and measures the memory of that process.

use std::{env, fs, process::Command, thread};

/// Runs the current test again without other tests, and returns `true` in that process. In the first
/// process it returns `false` once the test has passed.
///
/// # Panics
/// If the test fails.
#[must_use]
pub fn alone() -> bool {
    let is_alone = env::var_os(ALONE).is_some();
    if !is_alone {
        let program = env::current_exe().expect("the program has a path");
        repeat(Command::new(program).env(ALONE, "1"));
    }
    is_alone
}

/// Runs the current test with a command that starts the test program.
///
/// # Panics
/// If the test fails.
pub fn repeat(command: &mut Command) {
    let thread = thread::current();
    let test = thread.name().expect("a test's thread has its name");
    command.args(["--exact", test, "--include-ignored", "--nocapture"]);
    let output = command.output().expect("the command runs");
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    print!("{text}");
    assert!(
        text.contains(" 1 passed;"),
        "{test} failed in its process:\n{errors}"
    );
    println!("{errors}");
}

/// Returns the resident memory of this process, on Linux.
#[must_use]
pub fn resident_bytes() -> Option<usize> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    Some(line.split_whitespace().nth(1)?.parse::<usize>().ok()? << 10)
}

const ALONE: &str = "BLIXARD_TEST_ALONE";
