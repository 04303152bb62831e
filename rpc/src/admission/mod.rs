//! Limits on connections, calls and memory. The servers of both transports use one [`Admission`].

mod accounts;
mod fair_semaphore;
mod group;
mod pending;
mod places;
mod quota;
mod server;

pub(crate) use self::{
    accounts::{Accounts, Full, Quotas, Rank},
    fair_semaphore::{FairSemaphore, Permit},
    group::ClientGroup,
    pending::{PendingConnection, PendingConnections},
    places::{Place, Places},
    quota::{Account, Charge, Exceeded, Quota},
    server::{Admission, Open},
};
pub use server::MAX_UNKNOWN_CONNECTIONS;
