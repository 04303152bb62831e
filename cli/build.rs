//! Sets `BLIXARD_VERSION` to the version and the commit, such as `0.1.0+70ceeb4a1b`, for the node and
//! the command line. The version alone does not tell builds apart. The script of the node is a link to this one.
//!
//! The commit is `BLIXARD_COMMIT` if that variable is set, else that of the crate or checkout, else `unknown`.
//! Uncommitted changes are not marked: that would need a new run after every edit of any file.
//! A debug build of a checkout has `debug` instead, so that a commit does not make cargo compile it again.

use std::{env, fs, path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=BLIXARD_COMMIT");
    let given = env::var("BLIXARD_COMMIT").ok().filter(|it| !it.is_empty());
    let commit = given.or_else(commit_of_crate).or_else(commit_of_checkout);
    let commit = commit.as_deref().unwrap_or("unknown");
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=BLIXARD_VERSION={version}+{commit}");
}

/// Reads the file that `cargo package` adds.
fn commit_of_crate() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let hash = text.split('"').skip_while(|it| *it != "sha1").nth(2)?;
    Some(hash.get(..10)?.to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // The sources may have been unpacked inside of an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    if env::var("PROFILE").is_ok_and(|it| it == "debug") {
        return Some("debug".to_owned());
    }
    watch("HEAD");
    // Repositories in the format reftable keep all references in this folder.
    if !watch("reftable")
        && let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"])
        && !watch(&branch)
    {
        // The branch is packed. Its next commit creates a file.
        watch("refs/heads");
    }
    Some(git(&["rev-parse", "HEAD"])?.get(..10)?.to_owned())
}

/// Runs this script again when a file of the repository changes. Returns whether the file exists.
fn watch(name: &str) -> bool {
    // For a missing file, cargo would run the script and compile the package every time.
    let path = git(&["rev-parse", "--git-path", name]).filter(|it| Path::new(it).exists());
    path.inspect(|path| println!("cargo::rerun-if-changed={path}"))
        .is_some()
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim_end().to_owned())
}
