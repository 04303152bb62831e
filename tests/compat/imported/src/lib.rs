//! The imported code. As a library, it also shows that no comment has become a doc test.

include!(concat!(env!("OUT_DIR"), "/mod.rs"));

#[cfg(test)]
mod tests;
