//! Prompts iroh to open and select paths, where its defaults let calls hang.

mod bypass;
mod reminders;

pub(super) use reminders::Reminders;
