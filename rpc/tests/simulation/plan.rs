//! [`Plan`]: what the caller and the handlers of one call do.

use std::time::Duration;

use blixard_rpc::{Code, Priority};

/// The method of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    #[default]
    Once,
    Again,
    Inline,
    Urgent,
    Post,
    Download,
    Upload,
    Store,
    Chat,
}

impl Shape {
    /// The methods with a response and the normal priority.
    pub const ANSWERED: [Self; 7] = [
        Self::Once,
        Self::Again,
        Self::Inline,
        Self::Download,
        Self::Upload,
        Self::Store,
        Self::Chat,
    ];

    pub const fn is_idempotent(self) -> bool {
        matches!(self, Self::Again | Self::Store)
    }

    pub const fn uploads(self) -> bool {
        matches!(self, Self::Upload | Self::Store | Self::Chat)
    }

    pub const fn downloads(self) -> bool {
        matches!(self, Self::Download | Self::Chat)
    }

    /// Returns a small call whose handler takes this time.
    pub fn taking(self, work: Duration) -> Plan {
        Plan {
            shape: self,
            work,
            items: 2,
            ..Plan::default()
        }
    }

    pub fn quick(self) -> Plan {
        self.taking(Duration::ZERO)
    }
}

/// What a handler does after its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Answer,
    Fail(Code),
    /// A stream of responses fails in the place of this item, and an upload after this number of items.
    FailAt(u64),
    PushBack(i64),
    /// Returns the refusal of a call of its own.
    PassOnRefusal,
    /// Calls a backend that is down, and returns the error.
    CallBackend,
    Hang,
    Panic,
}

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub shape: Shape,
    pub request_bytes: usize,
    pub reply_bytes: usize,
    /// Number of messages in each stream, and the time before each message and before the end.
    pub items: u64,
    pub gap: Duration,
    /// Time before the reader of a stream begins.
    pub stall: Duration,
    /// Whether the stream of requests ends with an error.
    pub breaks: bool,
    pub work: Duration,
    /// The step of each run. Further runs answer.
    pub steps: Vec<Step>,
    /// Depth of the calls that the handler makes to its caller.
    pub calls_back: Option<u32>,
    pub deadline: Option<Duration>,
    pub cancel_after: Option<Duration>,
    pub waits: bool,
    pub priority: Option<Priority>,
    pub has_metadata: bool,
    pub has_policy: bool,
    pub is_for_all: bool,
}

impl Plan {
    pub const fn may_repeat(&self) -> bool {
        self.has_policy || self.shape.is_idempotent()
    }

    pub fn within(self, deadline: Duration) -> Self {
        Self {
            deadline: Some(deadline),
            ..self
        }
    }

    pub fn waiting(self, deadline: Duration) -> Self {
        Self {
            waits: true,
            ..self.within(deadline)
        }
    }

    /// Returns the time of one complete run on a network without delay.
    pub fn duration(&self) -> Duration {
        let stream = self.stall.max(self.gap * (self.items as u32 + 1));
        self.work + stream * (u32::from(self.shape.uploads()) + u32::from(self.shape.downloads()))
    }
}
