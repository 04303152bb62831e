//! [`Congestion`]: the choice of the congestion control, and of a path by its rate.

mod bbr;
mod ceiling;
mod meter;
mod persist;
#[cfg(feature = "relay-fallback")]
mod selector;

use std::{str::FromStr, sync::Arc};

use iroh::endpoint::ControllerFactory;
use noq_proto::congestion::{Bbr3Config, CubicConfig};

#[cfg(feature = "relay-fallback")]
pub(super) use self::selector::Selector;
use self::{bbr::BbrFactory, persist::PersistFactory};
pub(super) use self::{
    meter::prefers_relay,
    persist::{make_room, shun},
};
use crate::message::{Result, Status};

/// Algorithm that determines how fast a peer sends. Parses from its name in lower case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Congestion {
    /// [`Cubic`](Self::Cubic) for near peers, and [`Bbr`](Self::Bbr) for far ones.
    #[default]
    Auto,
    /// Slows down at every loss, like most TCP senders.
    Cubic,
    /// Sends at the measured rate of the path, like BBR in Linux. It keeps queues short, tolerates
    /// random losses, and slows down for policers and for ECN.
    Bbr,
    /// The third version of BBR, from iroh. It tolerates 2 % of loss, and ignores ECN.
    Bbr3,
}

impl Congestion {
    pub(super) fn factory(self, distance: Distance) -> Factory {
        match self {
            Self::Auto => distance.default_factory(),
            Self::Cubic => cubic(),
            Self::Bbr => bbr(),
            Self::Bbr3 => Arc::new(PersistFactory(Arc::new(Bbr3Config::default()))),
        }
    }
}

impl FromStr for Congestion {
    type Err = Status;

    fn from_str(text: &str) -> Result<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "auto" => Ok(Self::Auto),
            "cubic" => Ok(Self::Cubic),
            "bbr" => Ok(Self::Bbr),
            "bbr3" => Ok(Self::Bbr3),
            _ => Err(Status::invalid_argument(
                "expected auto, cubic, bbr or bbr3",
            )),
        }
    }
}

/// Distance of a peer. Far peers need large windows, which let unread streams hold more memory.
#[derive(Clone, Copy, Debug)]
pub(super) enum Distance {
    Near,
    Far,
}

impl Distance {
    /// Returns the algorithm of [`Congestion::Auto`].
    pub(super) fn default_factory(self) -> Factory {
        match self {
            Self::Near => cubic(),
            Self::Far => bbr(),
        }
    }
}

pub(super) const FAR_LOSS_THRESHOLDS: (u32, f32) = bbr::LOSS_THRESHOLDS;

pub(super) type Factory = Arc<dyn ControllerFactory + Send + Sync>;

pub(super) fn cubic() -> Factory {
    Arc::new(PersistFactory(Arc::new(CubicConfig::default())))
}

fn bbr() -> Factory {
    Arc::new(PersistFactory(Arc::new(BbrFactory)))
}
