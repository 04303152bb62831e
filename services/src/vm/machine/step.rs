//! Requests, observations and actions of the state machine, and the table of its transitions.

use std::time::{Duration, SystemTime};

use super::stop::StopPlan;
use crate::vm::api::{
    Reason,
    VmState::{
        self, Created, Deleting, Failed, Migrating, Paused, Running, Starting, Stopped, Stopping,
    },
};

impl VmState {
    /// All transitions between two states. `None` means that the machine is gone.
    pub const STEPS: [(Self, Option<Self>); 35] = {
        const UNKNOWN: VmState = VmState::Unspecified;
        [
            (Created, Some(Starting)),
            (Created, Some(Deleting)),
            (Starting, Some(Running)),
            (Starting, Some(Failed)),
            (Starting, Some(UNKNOWN)),
            (Running, Some(Paused)),
            (Running, Some(Stopping)),
            (Running, Some(Failed)),
            (Running, Some(Migrating)),
            (Running, Some(UNKNOWN)),
            (Paused, Some(Running)),
            (Paused, Some(Stopping)),
            (Paused, Some(Failed)),
            (Paused, Some(UNKNOWN)),
            (Stopping, Some(Running)),
            (Stopping, Some(Stopped)),
            (Stopping, Some(Failed)),
            (Stopped, Some(Starting)),
            (Stopped, Some(Deleting)),
            (Failed, Some(Starting)),
            (Failed, Some(Deleting)),
            (Migrating, Some(Running)),
            (Migrating, Some(Stopped)),
            (Migrating, Some(Failed)),
            (Migrating, Some(UNKNOWN)),
            (Migrating, Some(Deleting)),
            (Migrating, None),
            (Created, Some(Migrating)),
            (Stopped, Some(Migrating)),
            (Failed, Some(Migrating)),
            (UNKNOWN, Some(Running)),
            (UNKNOWN, Some(Paused)),
            (UNKNOWN, Some(Stopping)),
            (UNKNOWN, Some(Failed)),
            (Deleting, None),
        ]
    };
}

/// A request of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Start the machine.
    Start,
    /// Ask the guest to power itself off. If it does not, it keeps running.
    ShutDown,
    /// Stop the machine, and switch it off after this grace period.
    Stop(Duration),
    /// Pause the machine.
    Pause,
    /// Resume the machine.
    Resume,
    /// Like `ShutDown`, and start the machine again.
    Reboot,
    /// Like `Stop`, and start the machine again.
    Restart(Duration),
    /// Delete the machine.
    Delete {
        /// Whether to delete the machine even if it runs.
        force: bool,
    },
}

/// An event that was observed on a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    /// The guest runs.
    Running,
    /// The guest is paused. The value is the reason if the hypervisor paused the guest without a request.
    Paused(Option<String>),
    /// The guest has ended. Its process may still exist.
    Ended(Reason),
    /// The process has ended, or could not be started.
    Gone(Reason),
    /// The process exists but does not answer.
    Unreachable(String),
    /// The guest has not powered itself off within the time of this plan.
    NotStopped(StopPlan),
    /// The machine has run long enough to count as recovered.
    Well,
    /// The delay before the automatic restart is over.
    RecoveryDue,
    /// Everything was sent to the other node. From now on, that node decides which node owns the machine.
    Offered,
    /// The machine was received, and this node owns it.
    Received,
    /// The machine was not moved and stays on this node, for this reason.
    NotMoved(String),
    /// The machine was not received, for this reason.
    NotReceived(String),
}

/// An action that the keeper of the machine must carry out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Start the process and run its guest.
    Launch,
    /// Pause the guest.
    Pause,
    /// Resume the guest.
    Resume,
    /// Stop the machine according to this plan.
    Stop(StopPlan),
    /// Wait until this time, then report [`Observation::RecoveryDue`].
    Recover(SystemTime),
    /// Remove the files of the machine, and then its record.
    Remove,
    /// Send the machine to the other node.
    Send,
    /// Ask the other node which node owns the machine.
    Ask,
    /// Receive the machine from the other node.
    Receive,
}
