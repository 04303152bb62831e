//! Tests of the switch with scripts, and of a complete channel over two sides in memory.

mod adaptive;
mod back;
mod channel;
mod script;
mod silence;
mod start;
