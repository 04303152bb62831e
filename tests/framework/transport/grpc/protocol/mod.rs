//! gRPC as its documents specify it: status codes, compression, deadlines, message sizes, reflection and gRPC-Web.

mod compression;
mod conformance;
mod connect;
mod late_headers;
mod message_size;
mod method_deadline;
mod origin;
mod tower_services;
mod unary_frames;
mod web;
