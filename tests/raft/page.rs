//! Runs the program in `docs/RAFT.md`.

#[cfg(doctest)]
#[doc = include_str!("../../docs/RAFT.md")]
struct Page;
