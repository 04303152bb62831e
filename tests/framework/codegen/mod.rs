//! Calls of generated code. `ui` has the programs that the macros accept and refuse.

mod generated;
mod signatures;
