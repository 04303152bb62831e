//! Checks that each program in `fail/` compiles when the user follows the advice of its errors.
//! `build.rs` generates the corrected programs. An error in `CASE_line_7.rs` belongs to line 7 of `advice.txt`.

// The programs are only compiled, and a literal correction can leave an unused import behind.
#[allow(unused, clippy::all)]
mod corrected {
    include!(concat!(env!("OUT_DIR"), "/corrected.rs"));
}

#[test]
fn every_case_has_a_correction_or_a_reason() {
    let problems = include_str!(concat!(env!("OUT_DIR"), "/problems.txt"));
    assert!(problems.is_empty(), "update advice.txt:\n{problems}");
}
