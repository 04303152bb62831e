//! The items of a module hide those that it imports with `use super::*`, also if macros generate them.
#![deny(warnings)]

use blixard_rpc::{Result, RpcError, Status, iroh_service, message};

#[message]
pub struct Job(u32);

#[derive(Debug, RpcError)]
pub enum Failure {
    #[rpc(message = "empty")]
    Empty,
    Other(Status),
}

#[iroh_service(package = "jobs.v1")]
pub trait Queue {
    async fn take(&self, worker: &str, count: u32) -> Result<Job, Failure>;
}

pub mod v2 {
    use super::*;

    #[message]
    pub struct Job(u64);

    #[derive(Debug, RpcError)]
    pub enum Failure {
        #[rpc(message = "closed")]
        Closed,
        Other(Status),
    }

    #[iroh_service(package = "jobs.v2")]
    pub trait Queue {
        async fn take(&self, worker: &str, count: u32) -> Result<Job, Failure>;
    }

    pub mod patched {
        use super::*;

        #[message]
        pub struct Job(String);

        #[iroh_service(package = "jobs.v2")]
        pub trait Queue {
            async fn take(&self, worker: &str, count: u32) -> Result<Job, Failure>;
        }
    }
}

#[cfg_attr(test, test)]
fn main() {
    assert_eq!(QueueService::descriptor().name, "jobs.v1.Queue");
    let (second, patched) = (v2::QueueService::descriptor(), v2::patched::QueueService::descriptor());
    assert_eq!((second.name, patched.name), ("jobs.v2.Queue", "jobs.v2.Queue"));
    assert_ne!(second.fingerprint(), patched.fingerprint());
}
