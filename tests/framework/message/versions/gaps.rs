//! Requests of a client whose types have more or fewer fields than those of the server.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_harness::{folder::Folder, net::soon};
use blixard_rpc::{
    Code, Memory, Result, Router, Streaming, block_on, iroh_service, message,
    schema::file_descriptor_set,
};
use blixard_rpc_schema::{Golden, Whom, compare};
use uuid::Uuid;

use super::ways::Way;

macro_rules! version {
    ($version:ident { $($more:tt)* }) => {
        mod $version {
            use super::*;

            #[message]
            #[derive(Clone, Debug, Default)]
            pub(super) struct Job { pub(super) folder: String, $($more)* }

            #[iroh_service(package = "gaps.v1")]
            pub(super) trait Jobs {
                async fn run(&self, job: Job) -> Result<()>;
                async fn watch(&self, job: Job) -> Result<Streaming<u32>>;
                async fn batch(&self, jobs: Streaming<Job>) -> Result<()>;
                async fn follow(&self, first: Job, jobs: Streaming<Job>) -> Result<Streaming<u32>>;
                #[rpc(oneway)]
                async fn start(&self, job: Job);
            }

            impl Jobs for Seen {
                async fn run(&self, _: Job) -> Result<()> {
                    self.add();
                    Ok(())
                }
                async fn watch(&self, _: Job) -> Result<Streaming<u32>> {
                    self.add();
                    Ok(Streaming::from_iter([]))
                }
                async fn batch(&self, mut jobs: Streaming<Job>) -> Result<()> {
                    while jobs.next().await.transpose()?.is_some() {
                        self.add();
                    }
                    Ok(())
                }
                async fn follow(&self, first: Job, jobs: Streaming<Job>) -> Result<Streaming<u32>> {
                    let responses = Jobs::watch(self, first).await;
                    Jobs::batch(self, jobs).await.and(responses)
                }
                async fn start(&self, _: Job) {
                    self.add();
                }
            }
        }
    };
}

version!(old {});
version!(new { #[empty_if_missing] pub(super) dry_run: bool, #[ignorable] pub(super) trace: Option<u64> });

/// Counts the jobs that handlers have received.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<usize>>);

impl Seen {
    fn add(&self) {
        *self.0.lock().unwrap() += 1;
    }

    fn take(&self) -> usize {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// Checks that a field that the server lacks fails each shape of call, exactly if the field is set.
pub(super) async fn check_shapes(way: impl AsyncFn(Router) -> Way) {
    use new::Jobs as _;
    let seen = Seen::default();
    let (channel, _servers) = way(old::JobsServer::new(seen.clone()).into()).await;
    let client = new::JobsClient::new(channel);
    // Large messages travel on streams of their own.
    for (dry_run, len) in [(true, 1), (false, 1), (true, 100_000), (false, 100_000)] {
        let job = |dry_run| new::Job {
            folder: "a".repeat(len),
            dry_run,
            trace: Some(7),
        };
        let jobs = |last| Streaming::from_iter([job(false), job(last)]);
        let check = |outcome: Result<()>, jobs_before: usize, jobs: usize| {
            if dry_run {
                assert_unknown(outcome, "`Job.dry_run: bool = 2`");
            } else {
                outcome.unwrap();
            }
            assert_eq!(seen.take(), if dry_run { jobs_before } else { jobs });
        };
        let end = async |responses: Result<Streaming<u32>>| responses?.collect().await.map(drop);
        soon(async {
            check(client.run(job(dry_run)).await, 0, 1);
            check(end(client.watch(job(dry_run)).await).await, 0, 1);
            check(client.batch(jobs(dry_run)).await, 1, 2);
            check(
                end(client.follow(job(dry_run), jobs(false)).await).await,
                0,
                3,
            );
            check(
                end(client.follow(job(false), jobs(dry_run)).await).await,
                2,
                3,
            );
            client.start(job(dry_run)).await;
            check(client.flush().await, 0, 1);
        })
        .await;
    }
}

#[track_caller]
fn assert_unknown(outcome: Result<()>, field: &str) {
    let status = outcome.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let parts = [field, "the field is set", "`#[ignorable]`"];
    assert!(
        parts.iter().all(|it| status.message().contains(it)),
        "{status}"
    );
}

#[test]
fn a_field_is_set_unless_it_is_empty() {
    #[message]
    #[derive(Default)]
    struct Limits {
        time: Duration,
        id: Uuid,
        big: u128,
        count: Option<u32>,
    }
    #[message]
    #[derive(Default)]
    struct More {
        text: String,
        limits: Limits,
        names: Vec<String>,
        #[convert(serde)]
        note: Option<bool>,
    }
    #[iroh_service(name = "Api")]
    trait Old {
        async fn call(&self) -> Result<()> {
            Ok(())
        }
    }
    #[iroh_service(name = "Api")]
    trait New {
        async fn call(&self, more: More) -> Result<()>;
    }
    impl Old for () {}

    let client = NewClient::new(Memory::new(OldServer::new(())));
    block_on(client.call(More::default())).unwrap();
    let check = |field, set: fn(&mut More)| {
        let mut more = More::default();
        set(&mut more);
        assert_unknown(block_on(client.call(more)), field);
    };
    check("More.text", |it| it.text.push('\0'));
    check("More.limits", |it| it.limits.time = Duration::from_nanos(1));
    check("More.limits", |it| it.limits.id = Uuid::from_u128(1));
    check("More.limits", |it| it.limits.big = 10);
    check("More.limits", |it| it.limits.count = Some(0));
    check("More.names", |it| it.names.push(String::new()));
    check("More.note", |it| it.note = Some(false));
}

#[test]
fn a_set_field_is_found_at_any_depth() {
    #[message]
    enum Tree<T> {
        Leaf { job: T },
        List(Vec<Self>),
        Named(BTreeMap<String, Option<Self>>),
    }
    #[iroh_service(name = "Api")]
    trait Old {
        async fn call(&self, _tree: Tree<old::Job>) -> Result<()> {
            Ok(())
        }
    }
    #[iroh_service(name = "Api")]
    trait New {
        async fn call(&self, tree: Tree<new::Job>) -> Result<()>;
    }
    impl Old for () {}

    let tree = |dry_run| {
        let leaf = |dry_run| Tree::Leaf {
            job: new::Job {
                dry_run,
                ..Default::default()
            },
        };
        (0..20).fold(leaf(dry_run), |inner, _| {
            Tree::List(vec![
                leaf(false),
                Tree::Named([(String::new(), Some(inner))].into()),
            ])
        })
    };
    let router = Router::from(OldServer::new(()));
    let client = NewClient::new(Memory::new(router.clone()));
    block_on(client.call(tree(false))).unwrap();
    assert_unknown(block_on(client.call(tree(true))), "Job.dry_run");
    let tolerated = NewClient::new(Memory::new(router.tolerate_schema_conflicts()));
    block_on(tolerated.call(tree(true))).unwrap();
}

#[test]
fn arguments_declare_their_differences() {
    #[iroh_service(name = "Api")]
    trait Old {
        async fn renamed(&self, id: u32) -> Result<u32>;
        async fn replaced(&self, id: u32) -> Result<u32>;
        async fn declared(&self, id: u32) -> Result<u32>;
        async fn undeclared(&self, id: u32) -> Result<u32>;
    }
    #[iroh_service(name = "Api")]
    trait New {
        async fn renamed(&self, #[renamed_from("id")] key: u32) -> Result<u32> {
            Ok(key)
        }
        async fn replaced(&self, days: u32) -> Result<u32> {
            Ok(days)
        }
        async fn declared(&self, id: u32, #[empty_if_missing] skip: u32) -> Result<u32> {
            Ok(id + skip)
        }
        async fn undeclared(&self, id: u32, skip: u32) -> Result<u32> {
            Ok(id + skip)
        }
    }
    impl New for () {}

    let client = OldClient::new(Memory::new(NewServer::new(())));
    assert_eq!(block_on(client.renamed(7)).unwrap(), 7);
    assert_eq!(block_on(client.declared(7)).unwrap(), 7);
    for (outcome, remedy) in [
        (block_on(client.replaced(7)), "`#[renamed_from("),
        (block_on(client.undeclared(7)), "`#[empty_if_missing]`"),
    ] {
        let status = outcome.unwrap_err();
        assert!(status.message().contains(remedy), "{status}");
    }
}

#[test]
fn no_client_decides_the_verdict_of_another() {
    macro_rules! client {
        ($server:ident, $($field:tt)*) => {{
            #[message]
            #[derive(Default)]
            struct Both { $($field)* }
            #[iroh_service]
            trait Api {
                async fn call(&self, both: Both) -> Result<Both>;
            }
            block_on(ApiClient::new(Memory::new($server.clone())).call(Both::default())).is_ok()
        }};
    }
    #[iroh_service(name = "Api")]
    trait Empty {
        async fn call(&self) -> Result<()> {
            Ok(())
        }
    }
    impl Empty for () {}

    let server = EmptyServer::new(());
    for _ in 0..2 {
        assert!(client!(server, #[empty_if_missing] x: u8));
        assert!(!client!(server, x: u8));
        // Both outlines have the same id.
        assert!(client!(server, #[ignorable] #[convert(serde)] x: Option<u8>));
        assert!(!client!(server, #[ignorable] #[convert(serde)] x: Vec<u8>));
    }
}

#[test]
fn the_check_of_proto_files_has_the_same_rules() {
    macro_rules! service {
        ($($item:item)*) => {{
            $(#[message] $item)*
            #[iroh_service(package = "gaps.v1")]
            trait Api {
                async fn call(&self, a: A) -> Result<()>;
            }
            ApiService::descriptor()
        }};
    }
    macro_rules! check {
        ($({ $($old:item)* } { $($new:item)* } => $says:expr;)*) => {$({
            let (old, new) = (service!($($old)*), service!($($new)*));
            let folder = Folder::new("gaps");
            Golden::compare(folder.path(), &[old]).unwrap().write().unwrap();
            let of_text = Golden::compare(folder.path(), &[new]).unwrap().breaks().to_vec();
            let [old, new] = [old, new].map(|it| file_descriptor_set(&[it]).unwrap());
            for breaks in [of_text, compare(&old, &new)] {
                let found = breaks.iter().find(|it| it.whom == Whom::Running).map(ToString::to_string);
                let says: Option<&str> = $says;
                assert_eq!(found.is_some(), says.is_some(), "{}: {breaks:#?}", stringify!($($new)*));
                assert!(found.unwrap_or_default().contains(says.unwrap_or_default()), "{breaks:#?}");
            }
        })*};
    }
    check! {
        { struct A { x: u8 } } { struct A { x: u8, y: u8 } } => Some("nobody has sent");
        { struct A { x: u8 } } { struct A { x: u8, y: Duration } } => Some("nobody has sent");
        { struct A { x: u8 } } { struct A { x: u8, y: Option<Duration>, #[empty_if_missing] z: Vec<String> } } => None;
        { struct A { x: u8, y: Option<u8> } } { #[reserved(2, "y")] struct A { x: u8 } } => Some("the field is set");
        { struct A { x: u8, #[ignorable] y: u8 } } { #[reserved(2, "y")] struct A { x: u8 } } => Some("nobody has sent");
        { struct A { x: u8, #[ignorable] #[empty_if_missing] y: u8 } } { #[reserved(2, "y")] struct A { x: u8 } } => None;
        { struct A { x: u8 } } { struct A { y: u8 } } => Some("the names differ");
        { struct A { x: u8 } } { struct A { #[renamed_from("x")] y: u8 } } => None;
        { enum A { DarkRed } } { enum A { Blue } } => Some("the names differ");
        { enum A { DarkRed } } { enum A { #[renamed_from("DarkRed")] Wine } } => None;
        { enum A { PutAll(u8) } } { enum A { #[renamed_from("PutAll")] Store(u8), Clear } } => None;
    }
}
