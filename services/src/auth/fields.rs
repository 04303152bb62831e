//! Decides for every field of every response whether callers who are not operators see it.
//!
//! Hidden are texts that may contain a secret, such as a password that a health check types into a console, and texts that may quote the
//! output of a guest. A new field does not compile, or fails a test, before it has a decision here.

use std::collections::{BTreeMap, HashMap};

use crate::permit::HIDDEN;

/// A message whose hidden fields can be removed.
pub(super) trait Redact {
    fn redact(&mut self);
}

/// Generates [`Redact`] for each message. A field is `shown`, `hidden`, or contains `parts` with decisions of their own.
macro_rules! fields {
    ($($package:ident {
        $(struct $message:ident { $($field:ident: $decision:ident,)* })*
        $(enum $choice:ident {
            $($variant:ident $(($value:ident: $of_value:ident))? $({ $($part:ident: $of_part:ident,)* })?,)*
        })*
    })*) => {
        $($(impl Redact for crate::$package::$message {
            fn redact(&mut self) {
                let Self { $($field),* } = self;
                $($decision($field);)*
            }
        })*
        $(impl Redact for crate::$package::$choice {
            fn redact(&mut self) {
                match self {
                    $(Self::$variant $(($value))? $({ $($part),* })? => {
                        $($of_value($value);)?
                        $($($of_part($part);)*)?
                    })*
                }
            }
        })*)*

        /// Returns the decisions by the paths of the fields, in lower case and without underscores.
        #[cfg(test)]
        pub(super) fn decisions() -> HashMap<String, &'static str> {
            let path = |parts: &[&str]| parts.join(".").replace('_', "").to_lowercase();
            let mut all = HashMap::new();
            $($($(
                let field = [stringify!($package), stringify!($message), stringify!($field)];
                all.insert(path(&field), stringify!($decision));
            )*)*
            $($(
                let variant = [stringify!($package), stringify!($choice), stringify!($variant)];
                all.insert(path(&variant), "shown");
                $(all.insert(path(&variant), stringify!($of_value));)?
                $(
                    all.insert(path(&variant), "parts");
                    $(all.insert(path(&[&variant[..], &[stringify!($part)]].concat()), stringify!($of_part));)*
                )?
            )*)*)*
            all
        }
    };
}

fields! {
    cluster {
        struct ListResponse { leader: shown, members: parts, clients: parts, }
        struct Member {
            id: shown, status: shown, reachable: shown, key: shown, iroh: shown, grpc: shown, tls: shown, store: shown,
        }
        struct Client { name: shown, role: shown, key: shown, }
        struct AddResponse { changed: shown, }
        struct RemoveResponse { changed: shown, }
        struct ReplaceResponse { changed: shown, }
        struct TransferResponse { changed: shown, }
        struct RevokeResponse { changed: shown, }
        // Only admins can create tokens, and only the holder of a token for a node receives the key of the authority.
        struct CreateTokenResponse { token: shown, expires_at: shown, }
        struct JoinResponse {
            role: shown, id: shown, cluster: shown, certificate: shown, authority: shown, members: parts, node: parts,
        }
        struct NodeSettings { access: shown, authority_key: shown, carry: shown, election_timeout: shown, }
        // Only admins can create backups.
        struct BackUpResponse { part: parts, }
        struct BackupFile { path: shown, }
        // Only nodes can call this method.
        struct ForwardResponse { outcome: parts, }
        enum BackupPart { File(file: parts), Data(data: shown), Notice(text: shown), End(size_bytes: shown), Unknown, }
        enum Outcome { Done(changed: shown), List(list: parts), Token(expires_at: shown), Joined(response: parts), Unknown, }
    }
    health {
        struct HealthCheckResponse { status: shown, }
        struct HealthListResponse { statuses: parts, }
    }
    node {
        // The reasons come from the probes of the node, which do not read the output of machines.
        struct CheckResponse { state: shown, reason: shown, since: shown, components: parts, }
        struct ComponentHealth { name: shown, state: shown, reason: shown, since: shown, essential: shown, }
        // The payload is that of the caller's own request.
        struct PingResponse { payload: shown, answered_at: shown, uptime_ms: shown, }
    }
    // Only nodes can call these methods, and they need the payloads.
    raft {
        struct RaftMessage { term: shown, payload: shown, }
        struct MessageReceipt { sequence: shown, messages: parts, }
        enum SnapshotProgress { Received(bytes: shown), Installed(answer: parts), }
    }
    status {
        struct ClusterResponse { id: shown, leader: shown, term: shown, members: parts, }
        struct ClusterMember { id: shown, address: shown, key: shown, role: shown, reachable: shown, }
        struct RaftResponse {
            id: shown, role: shown, term: shown, leader: shown, last_index: shown, committed_index: shown, applied_index: shown,
            snapshot_index: shown, log_entries: shown, replicas: parts, stopped: shown,
        }
        struct ReplicaProgress { id: shown, matched_index: shown, lag_entries: shown, }
        struct PeersResponse { peers: parts, }
        struct PeerConnection { key: shown, protocol: shown, incoming: shown, paths: parts, }
        struct PeerPath {
            kind: shown, address: shown, selected: shown, round_trip: shown, sent_bytes: shown, received_bytes: shown, lost_packets: shown,
        }
        struct VersionResponse { version: shown, started_at: shown, uptime: shown, }
        struct WatchResponse { cluster: parts, peers: parts, }
    }
    // The service describes images, and does not return their content.
    image {
        struct Image {
            name: shown, hash: shown, size_bytes: shown, format: shown, state: shown, here_bytes: shown, file: shown, readers: shown,
            used_by: shown, created_at: shown, used_at: shown,
        }
        struct Provider { key: shown, addresses: shown, relay: shown, }
        struct Progress { done_bytes: shown, total_bytes: shown, bytes_per_second: shown, sources: parts, }
        struct Source { key: shown, received_bytes: shown, state: shown, message: shown, }
        struct ShareResponse { event: parts, }
        struct GetResponse { event: parts, }
        struct Done { image: parts, changed: shown, took: shown, }
        struct DescribeResponse { image: parts, }
        struct ListResponse { images: parts, next_page: shown, cached_bytes: shown, max_cached_bytes: shown, }
        struct RemoveResponse { changed: shown, }
        struct LocateResponse {
            size_bytes: shown, complete: shown, piece_bytes: shown, pieces: shown, readers: shown, others: parts, coming: shown,
        }
        enum ShareEvent { Progress(progress: parts), Done(done: parts), Unknown, }
        enum GetEvent { Progress(progress: parts), Done(done: parts), Unknown, }
    }
    vm {
        struct Vm {
            name: shown, uuid: shown, version: shown, spec: parts, state: shown, desired: shown, reason: parts, created_at: shown,
            since: shown, health: shown, health_checks: parts, recovery: parts, recoveries: shown, process: parts, migration: parts,
        }
        struct VmSpec { cpus: shown, memory_bytes: shown, kernel: parts, disks: parts, ports: parts, on_reset: shown, }
        // Systems can be installed and configured by the command line, including their passwords.
        struct KernelBoot { kernel: shown, initrd: shown, command_line: hidden, }
        struct Disk { image: shown, format: shown, read_only: shown, base: shown, }
        struct PortForward { node_port: shown, guest_port: shown, }
        // The message may quote a failed health check or the log of QEMU, to which a guest can add text. The cause stays visible.
        struct Reason { cause: shown, message: hidden, }
        struct VmProcess { pid: shown, start_ticks: shown, boot_id: shown, }
        // The message quotes the output of the guest.
        struct HealthCheckStatus { check: parts, health: shown, message: hidden, }
        struct HealthCheck {
            name: shown, probe: parts, interval: shown, timeout: shown, failures: shown, successes: shown, disabled: shown,
        }
        struct RecoveryPolicy { attempts: shown, delay: shown, backoff: shown, max_delay: shown, well_after: shown, }
        struct Migration { id: shown, node: shown, mode: shown, phase: shown, began: shown, cancelled: shown, }
        struct VmMoved { name: shown, uuid: shown, node: shown, held: shown, }
        struct CreateResponse { vm: parts, changed: shown, }
        struct StartResponse { vm: parts, changed: shown, }
        struct StopResponse { vm: parts, changed: shown, }
        struct PauseResponse { vm: parts, changed: shown, }
        struct ResumeResponse { vm: parts, changed: shown, }
        struct RestartResponse { vm: parts, changed: shown, }
        struct DeleteResponse { vm: parts, changed: shown, }
        struct GetResponse { vm: parts, }
        struct ListResponse { vms: parts, version: shown, next_page: shown, }
        struct WatchResponse { version: shown, event: parts, }
        struct ResourcesResponse { cpus: shown, memory_bytes: shown, taken_memory_bytes: shown, free_disk_bytes: shown, machines: parts, }
        struct VmUsage { name: shown, cpu_time: shown, memory_bytes: shown, }
        // The output of a guest is the purpose of the method, which requires an operator.
        struct ConsoleResponse { data: shown, lost_bytes: shown, }
        struct AddHealthCheckResponse { vm: parts, changed: shown, }
        struct RemoveHealthCheckResponse { vm: parts, changed: shown, }
        struct EnableHealthCheckResponse { vm: parts, changed: shown, }
        struct ListHealthChecksResponse { health_checks: parts, }
        struct SetRecoveryResponse { vm: parts, changed: shown, }
        struct MigrateResponse { vm: parts, changed: shown, }
        struct CancelMigrationResponse { vm: parts, changed: shown, }
        struct EditResponse { vm: parts, changed: shown, }
        struct GetHardwareResponse { hardware: parts, }
        struct Hardware {
            machine_type: shown, cpu_model: shown, network: shown, bridge: shown, mac_address: shown, port_addresses: parts, slots: shown,
        }
        struct CheckHardwareResponse { keeps_slots: shown, }
        struct CreateWithHardwareResponse { vm: parts, changed: shown, }
        struct CreateSnapshotResponse { changed: shown, }
        struct RestoreSnapshotResponse { changed: shown, }
        struct DeleteSnapshotResponse { changed: shown, }
        struct ListSnapshotsResponse { snapshots: parts, }
        struct Snapshot { name: shown, created_at: shown, memory_bytes: shown, }
        // Only nodes can call these methods. The data continues the machine on the other node.
        struct ReceiveResponse { answer: shown, }
        struct CarryResponse { data: shown, }
        struct EndMigrationResponse { has_it: shown, }
        enum VmEvent { Changed(vm: parts), Removed(name: shown), Synced, Moved(moved: parts), Unknown, }
        // A path can contain a token, and a pattern a part of the output.
        enum Probe {
            Http { address: shown, path: hidden, },
            Tcp { address: shown, },
            Console { send: hidden, pattern: hidden, },
            Process,
            Guest { program: shown, arguments: hidden, },
            Unknown,
        }
    }
}

/// Every caller of the method sees the field.
const fn shown<T>(_: &T) {}

/// Only operators see the field.
fn hidden(text: &mut impl Hide) {
    text.hide();
}

/// The fields of the contained messages have decisions of their own.
fn parts(messages: &mut impl Redact) {
    messages.redact();
}

trait Hide {
    fn hide(&mut self);
}

impl Hide for String {
    fn hide(&mut self) {
        if !self.is_empty() {
            HIDDEN.clone_into(self);
        }
    }
}

impl Hide for Vec<String> {
    fn hide(&mut self) {
        self.iter_mut().for_each(Hide::hide);
    }
}

impl<T: Redact> Redact for Box<T> {
    fn redact(&mut self) {
        (**self).redact();
    }
}

impl<T: Redact> Redact for Option<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(Redact::redact);
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(Redact::redact);
    }
}

/// The addresses of forwarded ports are shown, like the ports.
impl Redact for BTreeMap<u32, String> {
    fn redact(&mut self) {}
}

impl<K, T: Redact> Redact for HashMap<K, T> {
    fn redact(&mut self) {
        self.values_mut().for_each(Redact::redact);
    }
}
