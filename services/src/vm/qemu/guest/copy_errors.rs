//! [`CopyErrors`]: assigns the errors that QEMU reports for copies of disks to their backup.

use serde_json::Value;
use uuid::Uuid;

/// First error of the copies of one backup.
///
/// QEMU sends one `QUORUM_REPORT_BAD` a second for each block node, and delays the next one. That
/// event can arrive during a later backup, so each backup gives its nodes new names.
#[derive(Debug)]
pub(super) struct CopyErrors {
    prefix: String,
    pub(super) first: Option<String>,
}

impl CopyErrors {
    pub(super) const EVENT: &str = "QUORUM_REPORT_BAD";

    pub(super) fn new() -> Self {
        // The name of a block node has at most 31 characters.
        let prefix = format!("copy-{:x}-", Uuid::new_v4().as_u64_pair().1);
        Self {
            prefix,
            first: None,
        }
    }

    /// Returns the name of the block node for the copy of a disk.
    pub(super) fn node_name(&self, index: usize) -> String {
        format!("{}{index}", self.prefix)
    }

    /// Keeps the error of an event, if the event belongs to this backup.
    pub(super) fn note(&mut self, event: &Value) {
        let text = |name| event["data"][name].as_str();
        if text("node-name").is_some_and(|it| it.starts_with(&self.prefix)) {
            let error = text("error").unwrap_or("QEMU does not say why");
            self.first.get_or_insert_with(|| error.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_late_event_of_an_earlier_backup_neither_adds_nor_hides_an_error() {
        let event = |node, error| json!({ "data": { "node-name": node, "error": error } });
        let late = event(CopyErrors::new().node_name(0), "File too large");
        let mut errors = CopyErrors::new();
        errors.note(&late);
        assert_eq!(errors.first, None);
        errors.note(&event(errors.node_name(1), "Input/output error"));
        errors.note(&late);
        assert_eq!(errors.first.unwrap(), "Input/output error");
    }
}
