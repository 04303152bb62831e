//! [`Policy`]: the role that each method requires, including the defaults for the services of this crate.

use rustc_hash::FxHashMap;

use super::role::Role;

/// Role that each method requires. Methods that are not listed require [`Role::Admin`].
///
/// A new policy contains the methods of this crate's services and of gRPC reflection.
#[derive(Clone, Debug)]
pub struct Policy(FxHashMap<Box<str>, Needed>);

/// Requirement for calling a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needed {
    /// Everyone may call the method, even without a key. Useful for the probes of load balancers and orchestrators.
    Nothing,
    /// The caller must have this role.
    Role(Role),
}

impl Policy {
    /// Creates the default policy for the services of this crate.
    #[must_use]
    pub fn new() -> Self {
        let methods = METHODS.iter();
        Self(
            methods
                .map(|(path, role)| ((*path).into(), Needed::Role(*role)))
                .collect(),
        )
    }

    /// Sets the role that the method at this path requires, such as `/demo.v1.Greeter/Greet`. Replaces the previous
    /// requirement.
    #[must_use]
    pub fn needs(mut self, path: impl Into<Box<str>>, role: Role) -> Self {
        self.0.insert(path.into(), Needed::Role(role));
        self
    }

    /// Allows everyone to call the method at this path, including unknown peers.
    #[must_use]
    pub fn for_everybody(mut self, path: impl Into<Box<str>>) -> Self {
        self.0.insert(path.into(), Needed::Nothing);
        self
    }

    /// Returns the requirement of the method at this path.
    #[must_use]
    pub fn of(&self, path: &str) -> Needed {
        let said = self.0.get(path).copied();
        said.unwrap_or(Needed::Role(Role::Admin))
    }

    /// Returns whether unknown peers may call any method.
    pub(super) fn has_open_methods(&self) -> bool {
        self.0.values().any(|needed| *needed == Needed::Nothing)
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self::new()
    }
}

/// Methods and the roles that they require: all methods of this crate, and the gRPC reflection service of the
/// framework. A test fails if a method of this crate is missing.
const METHODS: &[(&str, Role)] = &[
    ("/blixard.cluster.v1.ClusterService/List", Role::Operator),
    ("/blixard.cluster.v1.ClusterService/Add", Role::Admin),
    ("/blixard.cluster.v1.ClusterService/Remove", Role::Admin),
    ("/blixard.cluster.v1.ClusterService/Replace", Role::Admin),
    ("/blixard.cluster.v1.ClusterService/Transfer", Role::Admin),
    ("/blixard.cluster.v1.ClusterService/Revoke", Role::Admin),
    (
        "/blixard.cluster.v1.ClusterService/CreateToken",
        Role::Admin,
    ),
    // The holders of join tokens have no role. A node admits them with a layer of its own.
    ("/blixard.cluster.v1.ClusterService/Join", Role::Admin),
    ("/blixard.cluster.v1.ClusterService/BackUp", Role::Admin),
    ("/blixard.cluster.v1.ClusterService/Forward", Role::Node),
    // `Share` makes a file available to other nodes, and uses disk space on the nodes that fetch it.
    ("/blixard.image.v1.ImageService/Share", Role::Admin),
    ("/blixard.image.v1.ImageService/Get", Role::Operator),
    ("/blixard.image.v1.ImageService/Describe", Role::Viewer),
    ("/blixard.image.v1.ImageService/List", Role::Viewer),
    ("/blixard.image.v1.ImageService/Remove", Role::Admin),
    // A peer that may call `Locate` may also fetch images: see `ImageConfig::access`.
    ("/blixard.image.v1.ImageService/Locate", Role::Node),
    ("/blixard.image.v1.ImageService/Vouch", Role::Node),
    ("/blixard.node.v1.NodeHealthService/Check", Role::Viewer),
    ("/blixard.node.v1.NodeHealthService/Ping", Role::Viewer),
    ("/blixard.raft.v1.RaftService/Vote", Role::Node),
    ("/blixard.raft.v1.RaftService/PreVote", Role::Node),
    ("/blixard.raft.v1.RaftService/TransferLeader", Role::Node),
    ("/blixard.raft.v1.RaftService/Heartbeat", Role::Node),
    ("/blixard.raft.v1.RaftService/Append", Role::Node),
    ("/blixard.raft.v1.RaftService/Snapshot", Role::Node),
    ("/blixard.raft.v1.RaftService/ElectionMessages", Role::Node),
    ("/blixard.raft.v1.RaftService/HeartbeatMessages", Role::Node),
    ("/blixard.raft.v1.RaftService/AppendMessages", Role::Node),
    ("/blixard.raft.v1.RaftService/Check", Role::Node),
    ("/blixard.status.v1.StatusService/Cluster", Role::Viewer),
    ("/blixard.status.v1.StatusService/Raft", Role::Viewer),
    ("/blixard.status.v1.StatusService/Peers", Role::Viewer),
    ("/blixard.status.v1.StatusService/Version", Role::Viewer),
    ("/blixard.status.v1.StatusService/Watch", Role::Viewer),
    ("/blixard.vm.v1.VmService/Create", Role::Admin),
    ("/blixard.vm.v1.VmService/Start", Role::Operator),
    ("/blixard.vm.v1.VmService/Stop", Role::Operator),
    ("/blixard.vm.v1.VmService/Pause", Role::Operator),
    ("/blixard.vm.v1.VmService/Resume", Role::Operator),
    ("/blixard.vm.v1.VmService/Restart", Role::Operator),
    ("/blixard.vm.v1.VmService/Delete", Role::Admin),
    ("/blixard.vm.v1.VmService/Get", Role::Viewer),
    ("/blixard.vm.v1.VmService/List", Role::Viewer),
    ("/blixard.vm.v1.VmService/Watch", Role::Viewer),
    ("/blixard.vm.v1.VmService/Resources", Role::Viewer),
    // The console gives access to the guest, and its output may contain secrets.
    ("/blixard.vm.v1.VmService/Console", Role::Operator),
    ("/blixard.vm.v1.VmService/AddHealthCheck", Role::Operator),
    ("/blixard.vm.v1.VmService/RemoveHealthCheck", Role::Operator),
    ("/blixard.vm.v1.VmService/EnableHealthCheck", Role::Operator),
    ("/blixard.vm.v1.VmService/ListHealthChecks", Role::Viewer),
    ("/blixard.vm.v1.VmService/SetRecovery", Role::Operator),
    ("/blixard.vm.v1.VmService/Migrate", Role::Admin),
    ("/blixard.vm.v1.VmService/CancelMigration", Role::Admin),
    ("/blixard.vm.v1.VmService/CreateSnapshot", Role::Operator),
    // These methods discard data that a machine has written, or a state that it could be restored to.
    ("/blixard.vm.v1.VmService/RestoreSnapshot", Role::Admin),
    ("/blixard.vm.v1.VmService/DeleteSnapshot", Role::Admin),
    ("/blixard.vm.v1.VmService/ListSnapshots", Role::Viewer),
    // Like `Create`, `Edit` gives a guest access to files of the node. It can also give access to the network.
    ("/blixard.vm.v1.VmService/Edit", Role::Admin),
    ("/blixard.vm.v1.VmService/GetHardware", Role::Viewer),
    ("/blixard.vm.v1.VmService/CreateWithHardware", Role::Admin),
    ("/blixard.vm.v1.VmService/CheckHardware", Role::Viewer),
    // `Receive` starts a process on this node with data from another node.
    ("/blixard.vm.v1.VmService/Receive", Role::Node),
    ("/blixard.vm.v1.VmService/Carry", Role::Node),
    ("/blixard.vm.v1.VmService/EndMigration", Role::Node),
    ("/grpc.health.v1.Health/Check", Role::Viewer),
    ("/grpc.health.v1.Health/List", Role::Viewer),
    ("/grpc.health.v1.Health/Watch", Role::Viewer),
    (
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        Role::Viewer,
    ),
    (
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        Role::Viewer,
    ),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_policy_contains_exactly_the_methods_of_this_crate() {
        let services = crate::all_descriptors();
        let methods = services.iter().flat_map(|service| service.methods);
        let expected: BTreeSet<_> = methods.map(|method| method.path).collect();
        let said = METHODS.iter().map(|(path, _)| *path);
        let said: BTreeSet<_> = said
            .filter(|path| !path.starts_with("/grpc.reflection."))
            .collect();
        assert_eq!(said, expected);
    }

    #[test]
    fn unlisted_methods_require_an_admin() {
        let policy = Policy::new();
        for path in [
            "/demo.v1.Greeter/Greet",
            "/blixard.vm.v1.VmService/Get/",
            "",
            "/",
        ] {
            assert_eq!(policy.of(path), Needed::Role(Role::Admin), "{path}");
        }
        let policy = policy
            .needs("/demo.v1.Greeter/Greet", Role::Viewer)
            .for_everybody("/grpc.health.v1.Health/Check");
        assert_eq!(
            policy.of("/demo.v1.Greeter/Greet"),
            Needed::Role(Role::Viewer)
        );
        assert_eq!(policy.of("/grpc.health.v1.Health/Check"), Needed::Nothing);
    }
}
