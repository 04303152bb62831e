//! Finds tools that are not part of Rust, and skips tests whose tools are missing.

use std::{
    env,
    io::Write as _,
    path::{Path, PathBuf},
    thread,
};

/// Returns the path of a tool: the value of the environment variable `variable`, or `path` below `target/ci-tools`, where `.ci/tools/install`
/// installs tools.
///
/// If the tool is missing, the function prints to the standard error that the test is skipped, and the test must return.
///
/// # Panics
/// Panics if the tool is missing and the environment variable `CI` is set, because tests must not be skipped in CI.
#[must_use]
pub fn find(variable: &str, path: &str) -> Option<PathBuf> {
    if let Some(named) = env::var_os(variable) {
        return Some(named.into());
    }
    let installed = root().join("target/ci-tools").join(path);
    if installed.exists() {
        return Some(installed);
    }
    skip(&format!(
        "there is no {}; `.ci/tools/install` installs it, or name one in {variable}",
        installed.display()
    ));
    None
}

/// Returns whether `program` is in the `PATH`. In CI, `.ci/tools/install` installs the program.
///
/// If the tool is missing, the function prints to the standard error that the test is skipped, and the test must return.
///
/// # Panics
/// Panics if the tool is missing and the environment variable `CI` is set, because tests must not be skipped in CI.
#[must_use]
pub fn installed(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let there = env::split_paths(&path).any(|folder| folder.join(program).is_file());
    if !there {
        skip(&format!(
            "there is no {program}; `CI=1 .ci/tools/install` installs it"
        ));
    }
    there
}

/// Reports that a test is skipped because the machine lacks something that CI has.
///
/// # Panics
/// Panics if the environment variable `CI` is set.
pub fn skip(why: &str) {
    assert!(env::var_os("CI").is_none(), "skipped: {why}");
    skip_even_in_ci(thread::current().name().unwrap_or("tests"), why);
}

/// Reports on the standard error that a check is skipped. CI and the release check fail unless they
/// waive this name.
pub fn skip_even_in_ci(name: &str, why: &str) {
    // The test harness hides the output of `eprintln!` in tests that pass.
    let _ = std::io::stderr().write_all(format!("skipped: {name}: {why}\n").as_bytes());
}

/// Returns the root folder of the workspace.
#[must_use]
pub fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}
