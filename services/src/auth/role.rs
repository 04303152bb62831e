//! [`Role`]: the permissions of a peer.

use std::fmt;

/// Permissions of a peer on a node. Viewer, operator and admin each include the permissions of the roles before them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// May read the state of the node, but not change it.
    Viewer,
    /// May operate existing resources: start and stop machines, use their consoles and set their health checks.
    Operator,
    /// May create and delete resources, and call methods that are not in the policy.
    Admin,
    /// Another node of the cluster. May call the methods that nodes use among themselves, and read the state of the
    /// node. An admin does not have the permissions of a node, and a node does not have those of an operator, so that a
    /// stolen key of either gives no access to the methods of the other.
    Node,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Operator, Self::Admin, Self::Node];

    /// Returns whether this role includes the permissions of the role `needed`.
    #[must_use]
    pub const fn covers(self, needed: Self) -> bool {
        match needed {
            Self::Viewer => true,
            Self::Operator => matches!(self, Self::Operator | Self::Admin),
            Self::Admin => matches!(self, Self::Admin),
            Self::Node => matches!(self, Self::Node),
        }
    }

    /// Returns the name of the role, as written in the file of roles.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Node => "node",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
