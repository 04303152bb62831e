//! Tests `blixard.vm.v1.VmService` with real QEMU and a guest of a few hundred bytes.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod adopted;
mod backups;
mod crashes;
mod edited;
mod fake;
mod full;
mod guest;
mod health;
mod hosts;
mod impostor;
mod killed;
mod life;
mod linux;
mod migrate;
mod migrated_and_killed;
mod moved_disks;
mod namespace;
mod nat;
mod node;
mod offered;
mod permissions;
mod races;
mod reads;
mod refused;
mod revoked;
mod snapshots;
mod stored;
mod unprivileged;
mod upgraded;
mod watched;
mod writer;
