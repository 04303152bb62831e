//! The records of all machines of a node: stored in a database, changed by one task, and published to readers and watchers.
//!
//! - A call is answered when the requested state is on disk, by a synced commit. Watchers see the steps that follow, each with its own
//!   version.
//! - Versions form one sequence for the whole node. A machine has the version of its last change, and a watch can continue from any version
//!   whose later changes are still known. After a restart of the daemon none are known: the watch ends with `OUT_OF_RANGE`, and the client
//!   reads the list again.

mod copy;
mod draft;
mod handle;
mod marks;
mod record;
mod request;
mod store;
mod watch;
mod writer;

pub(crate) use draft::Answer;
pub(crate) use handle::{Records, missing};
pub(crate) use marks::{Fault, Mark, Marks, Sighting, disk_name};
pub(crate) use record::Record;
pub(crate) use request::ChangeRequest;
pub(crate) use store::{RECORDS_FILE, Store};
pub(crate) use watch::RecordReceiver;
pub(crate) use writer::blocking;
