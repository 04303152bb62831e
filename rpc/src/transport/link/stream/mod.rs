//! Frames on one stream: reading, writing, and the body of a call that is read from its stream.

mod body;
mod reader;
mod requeue;
mod upload;
mod writer;

pub(super) use body::{RecvBody, Side, read_status, wire_status};
pub(super) use reader::{FrameReader, ReadError};
pub(super) use upload::{Pongs, Upload};
pub(super) use writer::{CallWriter, WriteError, put_frame, set_priority};
