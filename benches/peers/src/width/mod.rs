//! `peers width`: crosses shapes of messages with kinds of calls and with interfaces, each beside the best rival.

mod case;
mod codec;
mod irpc;
mod json;
mod ours;
mod process;
mod python;
mod run;
mod shapes;
mod tarpc;
mod tonic;

pub(crate) use process::SERVER;
pub(crate) use run::{run, serve};
