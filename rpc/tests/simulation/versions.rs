//! Several versions of one service. Each run of a node serves one of them, and each call is made in another.

use blixard_rpc::{Channel, Code, Result, Router, RpcError, Status, Streaming, iroh_service};

use crate::{
    caller::Caller,
    ledger::{Ledger, Node},
    plan::{Plan, Shape},
    settings::SECOND,
};

/// The fields of a request that are set, by their names.
pub type Fields = Vec<(&'static str, u64)>;

/// A typed error by its name and its data, or any other status.
type Answer = Result<(), Result<(&'static str, u64), Status>>;

/// What a call sends, and the variant with which its handler fails.
#[derive(Clone, Debug, Default)]
pub struct Record {
    fields: Fields,
    error: Option<&'static str>,
}

trait Field: Sized {
    fn draw(ledger: &Ledger) -> Self;
    fn get(self) -> Option<u64>;
}

impl Field for u64 {
    fn draw(ledger: &Ledger) -> Self {
        ledger.random(1..1 << 40)
    }
    fn get(self) -> Option<u64> {
        Some(self)
    }
}

impl Field for Option<u64> {
    fn draw(ledger: &Ledger) -> Self {
        ledger.one_in(2).then(|| u64::draw(ledger))
    }
    fn get(self) -> Option<u64> {
        self
    }
}

macro_rules! version {
    ($version:ident { $($field:ident: [$($kind:tt)*]),* } { $($variant:ident: $code:tt),* }) => {
        mod $version {
            use super::*;

            #[derive(Debug, RpcError)]
            #[rpc(package = "records")]
            pub enum RecordError {
                $(#[rpc(code = $code, message = "as planned")] $variant { detail: u64 },)*
                #[rpc(status)]
                Other(Status),
            }

            #[iroh_service(package = "records")]
            pub trait Records {
                async fn put(&self, id: u64, $($field: $($kind)*),*) -> Result<(), RecordError>;
                async fn fill(&self, id: u64, $($field: $($kind)*,)* parts: Streaming<u64>) -> Result<(), RecordError>;
                #[rpc(oneway)]
                async fn post(&self, id: u64, $($field: $($kind)*),*);
            }

            impl Records for Keeper {
                async fn put(&self, id: u64, $($field: $($kind)*),*) -> Result<(), RecordError> {
                    match self.receive(id, set([$((stringify!($field), $field.get())),*])) {
                        $(Some(stringify!($variant)) => Err(RecordError::$variant { detail: id }),)*
                        _ => Ok(()),
                    }
                }

                async fn fill(&self, id: u64, $($field: $($kind)*,)* _: Streaming<u64>) -> Result<(), RecordError> {
                    Records::put(self, id, $($field),*).await
                }

                async fn post(&self, id: u64, $($field: $($kind)*),*) {
                    drop(Records::put(self, id, $($field),*).await);
                }
            }

            pub fn serve(router: Router, keeper: Keeper) -> Router {
                router.add(RecordsServer::new(keeper))
            }

            pub async fn call(ledger: &Ledger, channel: Channel, id: u64, shape: Shape) -> Answer {
                $(let $field = <$($kind)*>::draw(ledger);)*
                ledger.facts().calls[id as usize].record.fields = set([$((stringify!($field), $field.get())),*]);
                let client = RecordsClient::new(channel).with(10 * SECOND);
                let result = match shape {
                    Shape::Post => Ok(client.post(id, $($field),*).await),
                    Shape::Upload => client.fill(id, $($field,)* Streaming::from_iter([1, 2])).await,
                    _ => client.put(id, $($field),*).await,
                };
                result.map_err(|error| match error {
                    $(RecordError::$variant { detail } => Ok((stringify!($variant), detail)),)*
                    RecordError::Other(status) => Err(status),
                })
            }
        }
    };
}

version!(first { size: [u64], owner: [u64] } { Gone: "NOT_FOUND", Taken: "NOT_FOUND" });
version!(appended { size: [u64], owner: [u64], quota: [Option<u64>] } { Gone: "NOT_FOUND", Taken: "NOT_FOUND", Locked: "NOT_FOUND" });
version!(required { size: [u64], owner: [u64], dry_run: [u64] } { Gone: "NOT_FOUND", Taken: "NOT_FOUND" });
version!(swapped { owner: [u64], size: [u64] } { Gone: "NOT_FOUND", Taken: "NOT_FOUND" });
version!(other_errors { size: [u64], owner: [u64] } { Taken: "NOT_FOUND", Gone: "NOT_FOUND" });

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    First,
    Appended,
    Required,
    Swapped,
    OtherErrors,
}

impl Version {
    fn draw(ledger: &Ledger) -> Self {
        use Version::{Appended, First, OtherErrors, Required, Swapped};
        ledger.pick(&[
            First,
            First,
            Appended,
            Appended,
            Required,
            Swapped,
            OtherErrors,
        ])
    }

    /// Returns whether the manual promises that a server of this version takes the call.
    fn takes(self, client: Self, fields: &Fields) -> bool {
        self == client || self.max(client) == Self::Appended && fields.len() == 2
    }
}

fn set<const N: usize>(fields: [(&'static str, Option<u64>); N]) -> Fields {
    let mut set = Vec::from_iter(
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    set.sort_unstable();
    set
}

pub struct Keeper(Ledger, Node, Version);

impl Keeper {
    /// Checks the fields of a call, and returns the name of its error.
    fn receive(&self, id: u64, fields: Fields) -> Option<&'static str> {
        let Self(ledger, node, version) = self;
        let (sent, earlier) = {
            let call = &mut ledger.facts().calls[id as usize];
            (call.record.clone(), call.taken_by.replace(*version))
        };
        ledger.note(format!("call {id} begins at node {node} in {version:?}"));
        ledger.check(earlier.is_none(), || format!("1: call {id} ran twice"));
        ledger.check(fields == sent.fields, || {
            format!(
                "12: call {id} has sent {:?}, and {fields:?} arrive",
                sent.fields
            )
        });
        sent.error
    }
}

/// Adds a random version to the services of a node.
pub fn serve(router: Router, ledger: &Ledger, node: Node) -> Router {
    let version = Version::draw(ledger);
    ledger.facts().versions.insert(node, version);
    let serve = match version {
        Version::First => first::serve,
        Version::Appended => appended::serve,
        Version::Required => required::serve,
        Version::Swapped => swapped::serve,
        Version::OtherErrors => other_errors::serve,
    };
    serve(router, Keeper(ledger.clone(), node, version))
}

impl Caller {
    /// Makes a few calls, each in a random version and shape.
    pub async fn call_versions(self) {
        for _ in 0..3 {
            self.call_version().await;
        }
    }

    async fn call_version(&self) {
        let (ledger, channel, began) = (&self.ledger, self.channel.clone(), self.ledger.elapsed());
        let (version, shape) = (
            Version::draw(ledger),
            ledger.pick(&[Shape::Once, Shape::Once, Shape::Upload, Shape::Post]),
        );
        let (id, error) = (
            ledger.add_call(self.from, Plan::default()),
            ledger.pick(&[None, Some("Gone"), Some("Taken"), Some("Locked")]),
        );
        ledger.facts().calls[id as usize].record.error = error;
        let answer = match version {
            Version::First => Box::pin(first::call(ledger, channel, id, shape)).await,
            Version::Appended => Box::pin(appended::call(ledger, channel, id, shape)).await,
            Version::Required => Box::pin(required::call(ledger, channel, id, shape)).await,
            Version::Swapped => Box::pin(swapped::call(ledger, channel, id, shape)).await,
            Version::OtherErrors => Box::pin(other_errors::call(ledger, channel, id, shape)).await,
        };
        ledger.note(format!("call {id}: {shape:?} in {version:?}: {answer:?}"));
        if shape == Shape::Post {
            return;
        }
        let (fields, taken_by) = {
            let call = &ledger.facts().calls[id as usize];
            (call.record.fields.clone(), call.taken_by)
        };
        let error = error.filter(|name| *name != "Locked" || taken_by == Some(Version::Appended));
        let is_right = match &answer {
            Ok(()) => taken_by.is_some() && error.is_none(),
            Err(Ok((name, detail))) => (error, *detail) == (Some(*name), id),
            // Only an error that the enums do not share may lose its variant.
            Err(Err(status)) if status.code() == Code::NotFound => taken_by.is_some_and(|server| {
                let is_reordered = [server, version].contains(&Version::OtherErrors);
                error.is_some() && server != version && (is_reordered || error == Some("Locked"))
            }),
            Err(Err(status)) if self.is_calm(began) => {
                let facts = ledger.facts();
                let may_refuse = self
                    .to
                    .iter()
                    .any(|node| !facts.versions[node].takes(version, &fields));
                status.code() == Code::FailedPrecondition && taken_by.is_none() && may_refuse
            }
            Err(Err(status)) => status.was_accepted() || taken_by.is_none(),
        };
        ledger.check(is_right, || format!("12: call {id} in {version:?}, taken by {taken_by:?} with {error:?}, ends with {answer:?}"));
    }
}
