//! [`History`]: finds out whether the records of this node are older than the registry.
//!
//! Versions decide. They grow with each change of a node's records, and across nodes when a machine
//! moves. A folder that is known to be a copy is never trusted.

use std::collections::{BTreeMap, BTreeSet};

use blixard_services::vm::{MigrationPhase, Vm};

/// The machines that this process has had.
#[derive(Debug, Default)]
pub(super) struct History {
    is_copy: bool,
    /// Version of the records at the start.
    version: u64,
    /// Versions of the machines at the start, by their UUIDs.
    found: BTreeMap<String, u64>,
    seen: BTreeSet<String>,
    /// UUIDs of the copies that must be switched off.
    pub(super) condemned: BTreeSet<String>,
}

impl History {
    pub(super) fn new(machines: &[Vm], version: u64, is_copy: bool) -> Self {
        let found = machines
            .iter()
            .map(|it| (it.uuid.clone(), it.version))
            .collect();
        Self {
            is_copy,
            version,
            found,
            ..Self::default()
        }
    }

    pub(super) fn note(&mut self, machines: &[Vm]) {
        self.seen.extend(machines.iter().map(|it| it.uuid.clone()));
    }

    /// Limits the memory. Call it only while the registry has exactly these machines.
    pub(super) fn trim(&mut self, machines: &[Vm]) {
        if self.seen.len() > machines.len() + MAX_FORMER {
            self.seen.clear();
            self.note(machines);
        }
    }

    /// Returns whether a registered machine is missing because it was deleted or moved.
    pub(super) fn explains(&self, gone: &Vm) -> bool {
        // A claim, or one end of a migration, says nothing about the age of the records.
        gone.uuid.is_empty()
            || gone.migration.is_some()
            || self.seen.contains(&gone.uuid)
            || self.found.contains_key(&gone.uuid)
            || !self.is_copy && gone.version < self.version
    }

    /// Returns whether a registered machine with the same name has succeeded an unregistered one.
    pub(super) fn is_succeeded(&self, own: &Vm, other: &Vm) -> bool {
        self.found
            .get(&own.uuid)
            .is_some_and(|version| self.is_copy || is_later(other, &own.uuid, *version))
    }
}

/// Returns whether another node has owned a machine after this version.
pub(super) fn is_later(other: &Vm, uuid: &str, version: u64) -> bool {
    let is_owned = other
        .migration
        .as_ref()
        .is_none_or(|it| it.phase == MigrationPhase::Received);
    other.uuid == uuid && other.version > version && is_owned
}

/// Number of former machines whose UUIDs are kept, because the copy of the registry may be behind.
const MAX_FORMER: usize = 10_000;

#[cfg(test)]
mod tests {
    use blixard_rpc::{Message as _, codec::Codec};

    use super::*;

    fn vm(uuid: &str, version: u64) -> Vm {
        Vm {
            uuid: uuid.to_owned(),
            version,
            ..Vm::decode(Codec::Protobuf, bytes::Bytes::new()).unwrap()
        }
    }

    #[test]
    fn only_old_records_lose_machines_or_have_successors() {
        for is_copy in [false, true] {
            let own = vm("own", 5);
            let mut history = History::new(std::slice::from_ref(&own), 10, is_copy);
            history.note(&[vm("seen", 20)]);
            assert!(history.explains(&vm("seen", 21)) && history.explains(&own));
            assert!(!history.explains(&vm("newer", 11)));
            assert_eq!(history.explains(&vm("deleted", 9)), !is_copy);
            assert!(history.is_succeeded(&own, &vm("own", 11)));
            for other in [vm("own", 4), vm("namesake", 11)] {
                assert_eq!(history.is_succeeded(&own, &other), is_copy);
            }
            assert!(!history.is_succeeded(&vm("seen", 20), &vm("seen", 30)));
        }
    }
}
