//! A message can have derives of serde, and attributes that do not contradict its calls. Without them, it behaves as if it had the plain derives.
#![deny(warnings)]

use blixard_rpc::{Memory, Message, Result, RpcError, Status, block_on, codec::Codec, codegen::bytes::BytesMut, iroh_service, message};
use serde::{Deserialize, Serialize};
use serde_json::{from_str, to_string};

#[message]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    job_id: u64,
    #[serde(skip)]
    #[ignore_serde]
    secret: String,
    #[serde(skip)]
    #[not_sent]
    cache: Option<std::time::Instant>,
    #[serde(flatten)]
    owner: Owner,
}

#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(all(), derive(serde::Serialize, serde::Deserialize))]
#[serde(rename_all = "UPPERCASE")]
#[message]
pub struct Owner {
    name: String,
}

/// The attribute does not turn the struct into a message with one field.
#[message]
#[derive(Serialize)]
pub struct Count(#[serde(skip)] #[ignore_serde] u32);

/// Without `Serialize`, serde cannot send the field.
#[message]
#[derive(Deserialize)]
pub struct Settings {
    #[not_sent]
    pub password: String,
}

#[cfg_attr(any(), derive(Serialize))]
#[message]
pub struct Session {
    #[not_sent]
    #[cfg_attr(any(), serde(skip))]
    pub token: String,
}

/// A variant whose cause cannot be sent has no detail.
#[derive(Debug, thiserror::Error, RpcError, Serialize)]
pub enum Failure {
    #[error("cannot read")]
    Io(#[serde(skip)] #[source] std::io::Error),
    #[error(transparent)]
    #[serde(skip)]
    Other(Status),
}

#[message]
#[derive(Debug, PartialEq)]
pub struct User {
    name: String,
    #[not_sent]
    password: String,
}

#[derive(Serialize, Deserialize)]
pub struct Team(Job, User);

#[iroh_service(serde)]
pub trait Jobs {
    async fn team(&self, team: Team) -> Result<String> {
        Ok(format!("{:?} {:?}", team.0.cache, team.1.password))
    }

    async fn echo(&self, job: Job) -> Result<Job> {
        Ok(job)
    }
}

impl Jobs for () {}

macro_rules! shapes {
    ($module:ident, $attribute:meta) => {
        mod $module {
            #[$attribute]
            pub struct Unit;
            #[$attribute]
            pub struct Point { x: u32, r#type: String }
            #[$attribute]
            pub enum Shape { Empty, Unit(Unit), At(Point), Line { length: u32 } }
        }
    };
}

shapes!(ours, blixard_rpc::message);
shapes!(derived, derive(serde::Serialize, serde::Deserialize));

#[cfg_attr(test, test)]
fn main() {
    let job = Job { job_id: 1, secret: "kept".into(), cache: Some(std::time::Instant::now()), owner: Owner { name: "Ada".into() } };
    assert_eq!(to_string(&job).unwrap(), r#"{"jobId":1,"NAME":"Ada"}"#);
    let jobs = JobsClient::new(Memory::new(JobsServer::new(())));
    let team = Team(job.clone(), User { name: "Ada".into(), password: "private".into() });
    assert_eq!(block_on(jobs.team(team)).unwrap(), r#"None """#);
    let mut count = BytesMut::new();
    Count(7).encode(Codec::Postcard, &mut count).unwrap();
    assert_eq!(count[..], [8, 7]);
    assert_eq!(block_on(jobs.echo(job.clone())).unwrap(), Job { cache: None, ..job });

    for (text, is_valid) in [
        (r#""Empty""#, true),
        (r#"{"Unit":null}"#, true),
        (r#"{"At":{"type":"a","more":[1],"x":1}}"#, true),
        (r#"{"At":[1,"a"]}"#, true),
        (r#"{"Line":{"length":2}}"#, true),
        (r#"{"At":{"x":1}}"#, false),
        (r#"{"At":[1]}"#, false),
        (r#"{"Line":{"length":2,"length":3}}"#, false),
        (r#"{"Unit":1}"#, false),
        (r#""Other""#, false),
    ] {
        let ours = from_str::<ours::Shape>(text).and_then(|it| to_string(&it)).ok();
        let derived = from_str::<derived::Shape>(text).and_then(|it| to_string(&it)).ok();
        assert_eq!((ours.is_some(), ours), (is_valid, derived), "{text}");
    }
}
