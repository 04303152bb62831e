//! A crate that re-exports blixard-rpc under another path.
#![allow(clippy::module_inception)]

pub(crate) mod facade {
    pub use blixard_rpc as rpc;
}

use facade::rpc::{Result, iroh_service};

#[facade::rpc::message(crate = crate::facade::rpc)]
#[derive(Clone, Debug, PartialEq)]
struct Job {
    id: u64,
    kind: Option<Kind>,
}

#[facade::rpc::message(crate = crate::facade::rpc)]
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Short,
    #[unknown]
    Other(i32),
}

#[derive(Debug, facade::rpc::RpcError)]
#[rpc(package = "jobs.v1", crate = crate::facade::rpc)]
enum JobError {
    #[rpc(code = "NOT_FOUND", message = "no job {id}")]
    Missing { id: u64 },
    #[rpc(status)]
    Other(facade::rpc::Status),
}

#[iroh_service(package = "jobs.v1", crate = crate::facade::rpc)]
trait Jobs {
    async fn find(&self, id: u64, kind: Option<Kind>) -> Result<Job, JobError>;
}

struct Mine;

impl Jobs for Mine {
    async fn find(&self, id: u64, kind: Option<Kind>) -> Result<Job, JobError> {
        match kind {
            Some(_) => Ok(Job { id, kind }),
            None => Err(JobError::Missing { id }),
        }
    }
}

#[cfg_attr(test, test)]
fn main() {
    let client = JobsClient::new(JobsServer::new(Mine));
    let job = facade::rpc::block_on(client.find(3, Some(Kind::Short))).unwrap();
    assert_eq!(job, Job { id: 3, kind: Some(Kind::Short) });
    let error = facade::rpc::block_on(client.find(3, None)).unwrap_err();
    assert!(matches!(error, JobError::Missing { id: 3 }), "{error:?}");
}
