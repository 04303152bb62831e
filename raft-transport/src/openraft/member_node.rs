//! [`MemberNode`]: lets an application use its own type for the nodes in the engine's membership.

use openraft::{BasicNode, EmptyNode, NodeInfo};

use super::member_info::MemberInfo;

/// A type for `RaftTypeConfig::Node` with which [`Membership`](super::Membership) and [`Cluster`](super::Cluster) work.
///
/// Give the type a field for the [`MemberInfo`], and implement both methods. The other fields stay as the application has set them.
///
/// Without such a field, each transport must be configured with all members, and lost data folders are not recognized.
///
/// ```
/// use blixard_raft_transport::openraft::{MemberInfo, MemberNode};
///
/// #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
/// struct Machine {
///     rack: u32,
///     info: MemberInfo,
/// }
///
/// impl MemberNode for Machine {
///     fn info(&self) -> MemberInfo {
///         self.info.clone()
///     }
///
///     fn with_info(self, info: MemberInfo) -> Self {
///         Self { info, ..self }
///     }
/// }
/// ```
pub trait MemberNode: openraft::Node + Default {
    /// Returns the key, the addresses and the data folder of the member.
    fn info(&self) -> MemberInfo {
        MemberInfo::default()
    }

    /// Replaces this information.
    #[must_use]
    fn with_info(self, info: MemberInfo) -> Self {
        let _ = info;
        self
    }
}

impl MemberNode for BasicNode {
    fn info(&self) -> MemberInfo {
        self.into()
    }

    fn with_info(self, info: MemberInfo) -> Self {
        info.into()
    }
}

impl MemberNode for NodeInfo {
    fn info(&self) -> MemberInfo {
        MemberInfo::parse(&self.raft_addr)
    }

    fn with_info(self, info: MemberInfo) -> Self {
        Self::new(info, self.data)
    }
}

impl MemberNode for EmptyNode {}

impl MemberNode for () {}
