//! Reflection, and the conversion of messages to JSON.

mod reflection;
mod transcode;
