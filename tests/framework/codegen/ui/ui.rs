//! Builds and runs the programs in `pass/`, and checks the compiler messages for the programs in `fail/`.
//! `TRYBUILD=overwrite cargo test -p blixard-ui-tests` updates the expected messages. Review them before you commit them.
//! Messages differ between compiler versions, so they are only compared with the compiler version [`WRITTEN_WITH`].

use std::process::Command;

/// Version of rustc that printed the messages in `fail/`. Change this version before you update the messages with another compiler.
const WRITTEN_WITH: &str = "1.100";

/// Declares the valid programs. As modules they are built at once, with the dependencies of the tests.
macro_rules! valid_programs {
    ($($name:ident)*) => {
        pub mod pass {
            $(pub mod $name;)*
        }

        #[test]
        fn every_valid_program_is_a_module() {
            for file in std::fs::read_dir("pass").unwrap() {
                let name = file.unwrap().file_name().into_string().unwrap();
                let declared = ["forbidden_lints.rs", $(concat!(stringify!($name), ".rs")),*];
                assert!(declared.contains(&&*name), "add {name} to `valid_programs!`");
            }
        }
    };
}

valid_programs! {
    arguments attributes automock colliding_names conditional_methods context default_bodies empty
    evolved facade generic_over_the_trait hygiene inside_a_function many_methods
    messages nested_versions other_names own_error packed rpc_error serde
    services_that_call_each_other shapes values visibility
}

// Each file is also a program of its own, in which this module is at the root.
use pass::facade::facade;

#[test]
fn mistakes_are_explained() {
    let compiler = compiler();
    if is_of(&compiler, WRITTEN_WITH) {
        trybuild::TestCases::new().compile_fail("fail/*.rs");
        return;
    }
    let skipped = format!(
        "skipped: the messages in tests/framework/codegen/ui/fail are from rustc {WRITTEN_WITH}, but this compiler is {compiler}; \
         run the test with {WRITTEN_WITH}, or change `WRITTEN_WITH` in tests/framework/codegen/ui/ui.rs and update the messages"
    );
    assert!(std::env::var_os("CI").is_none(), "{skipped}");
    // The test harness hides the output of `println!` in tests that pass.
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("{skipped}\n").as_bytes());
}

#[test]
fn a_compiler_is_known_by_its_minor_version() {
    for (compiler, expected) in [
        ("rustc 1.95.0 (59807616e 2026-04-14)", true),
        ("rustc 1.95.1-beta.2 (59807616e 2026-04-14)", true),
        ("rustc 1.96.0 (59807616e 2026-04-14)", false),
        ("rustc 1.950.0", false),
        ("rustc 11.95.0", false),
        ("", false),
    ] {
        assert_eq!(is_of(compiler, "1.95"), expected, "{compiler}");
    }
}

/// Returns the version line of the compiler that cargo uses.
fn compiler() -> String {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(&rustc)
        .arg("--version")
        .output()
        .unwrap_or_else(|error| panic!("cannot run {}: {error}", rustc.display()));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Returns whether `compiler`, the output of `rustc --version`, has the minor version `minor`, such as 1.95.
fn is_of(compiler: &str, minor: &str) -> bool {
    compiler
        .strip_prefix("rustc ")
        .and_then(|version| version.strip_prefix(minor))
        .is_some_and(|patch| patch.starts_with('.'))
}
