//! Malformed, excessive and slow traffic. Memory stays within its limits, and other calls are still answered.

mod cancellations;
mod floods;
mod health_watchers;
mod late_frames;
mod malformed;
mod reserves;
mod slow_peers;
