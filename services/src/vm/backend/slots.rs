//! The PCI slots of a machine's devices. A guest names its devices after their slots, so an edit must not move them.

use std::{collections::BTreeSet, ops::RangeInclusive};

use crate::vm::api::{Hardware, Network, VmSpec};

/// Returns the slots of the disks, followed by the slot that a network card has or would have.
pub(crate) fn of(spec: &VmSpec, hardware: &Hardware) -> Vec<u32> {
    let (slots, count) = (&hardware.slots, spec.disks.len() + 1);
    let distinct = BTreeSet::from_iter(slots.iter().filter(|it| FREE.contains(it)));
    match slots.len() == count && distinct.len() == count {
        true => slots.clone(),
        false => FREE.take(count).collect(),
    }
}

/// Returns the value of [`Hardware::slots`] after a machine has got the specification `new`.
pub(crate) fn after_edit(old: &VmSpec, hardware: &Hardware, new: &VmSpec) -> Vec<u32> {
    let mut slots = of(old, hardware);
    let has_card = hardware.network != Network::Isolated || !old.ports.is_empty();
    let card = slots.pop().filter(|_| has_card);
    let mut left = Vec::from_iter(slots.into_iter().map(Some));
    let mut kept = Vec::from_iter(new.disks.iter().map(|disk| {
        let mut same = old.disks.iter().zip(&mut left).filter(|it| it.0 == disk);
        same.find_map(|it| it.1.take())
    }));
    // A disk that replaces another one takes its slot.
    for (slot, old) in kept.iter_mut().zip(&mut left) {
        *slot = slot.or_else(|| old.take());
    }
    kept.push(card);
    let mut taken = BTreeSet::from_iter(kept.iter().flatten().copied());
    let slots = Vec::from_iter(kept.into_iter().map(|slot| {
        // Linux numbers the disks in the order of their slots, so a new device comes last.
        let last = taken.last().copied().unwrap_or_default();
        let mut free = FREE
            .filter(|it| *it > last)
            .chain(FREE.filter(|it| !taken.contains(it)));
        let slot = slot.or_else(|| free.next()).unwrap_or_default();
        taken.insert(slot);
        slot
    }));
    match slots == of(new, &Hardware::default()) {
        true => Vec::new(),
        false => slots,
    }
}

/// The host bridge, the channel of the guest agent and the chipset have the other slots.
const FREE: RangeInclusive<u32> = 2..=30;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm::api::Disk;

    #[test]
    fn devices_keep_their_slots() {
        let spec = |names: &str| VmSpec {
            disks: names
                .chars()
                .map(|it| Disk {
                    image: it.to_string(),
                    ..Disk::default()
                })
                .collect(),
            ..VmSpec::default()
        };
        let (mut old, mut hardware) = (spec("a"), Hardware::default().with_network(Network::Nat));
        for (disks, expected) in [
            ("ab", &[2, 4, 3][..]),
            ("abc", &[2, 4, 5, 3]),
            ("ac", &[2, 5, 3]),
            ("dc", &[2, 5, 3]),
            ("d", &[2, 3]),
            ("", &[3]),
        ] {
            hardware.slots = after_edit(&old, &hardware, &spec(disks));
            old = spec(disks);
            assert_eq!(of(&old, &hardware), expected, "{disks}");
        }
    }
}
