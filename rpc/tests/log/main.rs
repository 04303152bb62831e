//! The log names what an operator can do, and text from peers and users cannot add lines to it.

mod advice;
mod fields;
mod lines;
