//! Decides from the registry whether a machine may be recreated, restored or adopted. No I/O.

use blixard_rpc::{Result, Status};
use blixard_services::vm::Vm;

use super::api::{Fate, Placed};

/// The work that `vm recreate` has left to do.
#[derive(Debug, PartialEq)]
pub(crate) enum Recreation<'a> {
    /// The machine is lost. An interrupted command may have reserved its name for a node.
    Create {
        lost: &'a Placed,
        reserved: Option<u64>,
    },
    /// This node has a successor of the lost machine.
    Exists(u64),
}

/// Decides from all records with the name of a machine.
pub(crate) fn recreation<'a>(name: &str, known: &'a [Placed]) -> Result<Recreation<'a>, String> {
    let with = |fate| known.iter().filter(move |it| it.fate == fate);
    // A reservation has no UUID, and lacks the hardware.
    let lost = with(Fate::Lost).max_by_key(|it| (!it.vm.uuid.is_empty(), it.vm.created_at));
    match (with(Fate::Kept).next(), lost) {
        (kept, Some(lost)) if kept.is_none_or(|it| it.vm.uuid.is_empty()) => {
            Ok(Recreation::Create {
                lost,
                reserved: kept.map(|it| it.node),
            })
        }
        (Some(kept), None) if with(Fate::Forgotten).any(|it| it.vm.uuid != kept.vm.uuid) => {
            Ok(Recreation::Exists(kept.node))
        }
        (Some(Placed { node, .. }), _) => Err(format!(
            "{name} belongs to node {node}; if that node is gone for ever, run `blixard member lost {node}`"
        )),
        (None, _) => Err(format!(
            "there is no vm {name:?}; `blixard vm ls` lists the names"
        )),
    }
}

/// Checks that a restored machine takes neither the name nor the MAC address of another machine.
pub(super) fn check_restore(saved: &Placed, known: &[Placed]) -> Result<()> {
    let (name, mac) = (&saved.vm.name, &saved.hardware.mac_address);
    let lost = Vec::from_iter(
        known
            .iter()
            .filter(|it| it.fate == Fate::Lost && it.vm.name == *name),
    );
    if !lost.is_empty() && lost.iter().all(|it| it.vm.uuid != saved.vm.uuid) {
        return Err(Status::already_exists(format!(
            "another machine {name} is lost: recreate or delete it first, or use another name"
        )));
    }
    if let Some(adopted) = known.iter().find(|it| {
        !lost.is_empty()
            && it.fate == Fate::Kept
            && it.vm.name != *name
            && it.vm.uuid == saved.vm.uuid
            && !it.vm.uuid.is_empty()
    }) {
        return Err(Status::failed_precondition(format!(
            "{name} was adopted as {}: `blixard vm delete {name}` frees the old name",
            adopted.vm.name
        )));
    }
    let mut others = known
        .iter()
        .filter(|it| it.fate != Fate::Forgotten && it.vm.name != *name);
    match others.find(|it| !mac.is_empty() && it.hardware.mac_address.eq_ignore_ascii_case(mac)) {
        Some(other) => Err(Status::failed_precondition(format!(
            "{} has the MAC address {mac}: restore the machine under a new name",
            other.vm.name
        ))),
        None => Ok(()),
    }
}

/// Returns whether a later machine has the MAC address of one that was lost, and has returned.
pub(super) fn has_inherited_mac(other: &Placed, own: &Placed) -> bool {
    let mac = &own.hardware.mac_address;
    other.fate == Fate::Kept
        && other.vm.created_at > own.vm.created_at
        && !mac.is_empty()
        && other.hardware.mac_address == *mac
}

/// Checks that nothing is left of a lost machine, given the unrecorded machines of its node.
///
/// # Errors
///
/// Fails if the node has the machine, or has not answered.
pub fn check_gone(lost: &Placed, unrecorded: Result<Vec<Vm>>) -> Result<()> {
    let (name, node) = (&lost.vm.name, lost.node);
    Err(Status::failed_precondition(
        match unrecorded.map(|all| all.into_iter().find(|it| it.uuid == lost.vm.uuid)) {
            Ok(None) => return Ok(()),
            Ok(Some(vm)) => format!(
                "node {node} still has {name}: {}",
                vm.reason.unwrap_or_default().message
            ),
            Err(status) => format!(
                "node {node} may still run {name}: repair that node, or run `blixard member lost {node}` ({})",
                status.message()
            ),
        },
    ))
}

/// Checks that the files on a node are not left over from a machine that has moved.
pub(super) fn check_adoption(node: u64, uuid: &str, known: &[Placed]) -> Result<()> {
    match known
        .iter()
        .find(|it| it.fate == Fate::Kept && it.node != node && it.vm.uuid == uuid)
    {
        Some(it) => Err(Status::failed_precondition(format!(
            "{} has moved to node {}, so its files on node {node} are outdated: move their folder away",
            it.vm.name, it.node
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use blixard_rpc::{Message as _, codec::Codec};

    use super::{Fate::*, *};

    fn placed(name: &str, uuid: &str, node: u64, fate: Fate) -> Placed {
        let mut it = Placed::decode(Codec::Protobuf, Default::default()).unwrap();
        (it.vm.name, it.vm.uuid, it.node, it.fate) = (name.to_owned(), uuid.to_owned(), node, fate);
        it
    }

    #[test]
    fn a_recreation_continues_at_each_of_its_steps() {
        let (lost, forgotten) = (
            &placed("a", "old", 3, Lost),
            placed("a", "old", 3, Forgotten),
        );
        let (reserved, new) = (placed("a", "", 1, Kept), placed("a", "new", 1, Kept));
        let create = |reserved| Some(Recreation::Create { lost, reserved });
        for (known, expected) in [
            (vec![lost.clone()], create(None)),
            (vec![reserved.clone(), lost.clone()], create(Some(1))),
            (vec![lost.clone(), placed("a", "", 1, Lost)], create(None)),
            (
                vec![reserved, forgotten.clone()],
                Some(Recreation::Exists(1)),
            ),
            (
                vec![new.clone(), forgotten.clone()],
                Some(Recreation::Exists(1)),
            ),
            (vec![new], None),
            (vec![forgotten], None),
        ] {
            assert_eq!(recreation("a", &known).ok(), expected, "{known:?}");
        }
    }

    #[test]
    fn a_mac_address_returns_only_under_its_own_name() {
        let [own, copy, gone] = [("a", Lost), ("b", Kept), ("a", Forgotten)].map(|(name, fate)| {
            let mut it = placed(name, "1", 1, fate);
            it.hardware.mac_address = "02:00:00:00:00:01".to_owned();
            it
        });
        let known = [own];
        assert!(check_restore(&known[0], &known).is_ok() && check_restore(&copy, &[gone]).is_ok());
        assert!(check_restore(&copy, &known).is_err());
        assert!(check_restore(&placed("a", "2", 1, Kept), &known).is_err());
    }

    #[test]
    fn a_returned_machine_yields_its_mac_address_to_its_successor() {
        let mut old = placed("a", "1", 3, Kept);
        old.hardware.mac_address = "02:00:00:00:00:01".to_owned();
        let mut new = old.clone();
        new.vm.created_at = Some(std::time::SystemTime::now());
        // Both ends of a move list the same machine.
        assert!(
            has_inherited_mac(&new, &old)
                && !has_inherited_mac(&old, &new)
                && !has_inherited_mac(&old, &old)
        );
    }

    #[test]
    fn a_machine_is_gone_only_if_its_node_says_so() {
        let lost = placed("a", "1", 3, Lost);
        assert!(check_gone(&lost, Ok(vec![placed("a", "2", 3, Kept).vm])).is_ok());
        assert!(check_gone(&lost, Ok(vec![lost.vm.clone()])).is_err());
        assert!(check_gone(&lost, Err(Status::unavailable("silent"))).is_err());
    }

    #[test]
    fn the_remains_of_a_moved_machine_are_not_adopted() {
        for (node, fate, is_adopted) in [
            (1, Lost, true),
            (2, Lost, true),
            (1, Kept, true),
            (2, Kept, false),
        ] {
            assert_eq!(
                check_adoption(1, "1", &[placed("a", "1", node, fate)]).is_ok(),
                is_adopted
            );
        }
    }
}
