//! A job runner: a hub, workers behind NAT, users with roles, large inputs, live logs and a page. One `serve` is the whole hub.
//!
//! ```sh
//! jobs() { cargo run -q --example jobs --features web -- "$@"; }
//! mkdir hub && echo "user.keys = ['$(jobs key ada.key)']" > hub/roles.toml
//! jobs hub hub 0.0.0.0:4919 127.0.0.1:8080 127.0.0.1:9090    # prints the ticket; the page is on port 8080
//! jobs work TICKET hub/token ash
//! jobs submit TICKET ada.key NAME FILE SECONDS                # prints the number of the job
//! jobs follow TICKET ada.key NUMBER                           # or: cancel
//! ```
//!
//! A job counts the bytes of its input, and then works for some seconds.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    response::{Html, Sse, sse::Event},
    routing::get,
};
use blixard_rpc::{
    Context, Result, Router, Status, Streaming, iroh_service,
    middleware::{Authorize, Measure, Role, Roles, WEB_ROUTES},
    observe::Metrics,
    peers::ConnectedPeers,
    runner::Monitor,
    serve,
    setup::load_or_create_key,
    status::OneLine,
    transport::iroh::SecretKey,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{
    fs::File,
    io::{AsyncSeekExt as _, copy_buf},
    sync::watch,
    time::{sleep, timeout},
};

#[derive(Clone, Serialize, Deserialize)]
struct Job {
    name: String,
    seconds: u32,
    state: State,
    log: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum State {
    Waiting,
    Running,
    Done,
    Cancelled,
}

#[iroh_service(package = "jobs.v1")]
trait Hub {
    /// Gives this connection the role of a worker.
    async fn enrol(&self, cx: &Context, token: String) -> Result<()>;
    /// Runs jobs on the caller until it leaves, and returns their numbers.
    async fn take(&self, cx: &Context, worker: String) -> Result<Streaming<u32>>;
    /// Returns how many bytes of the input of a job have arrived.
    async fn stored(&self, id: u32) -> Result<u64>;
    async fn submit(
        &self,
        id: u32,
        name: String,
        seconds: u32,
        from: u64,
        input: Streaming<Bytes>,
    ) -> Result<()>;
    /// Returns the numbered lines of a log, until its job has ended.
    async fn follow(&self, id: u32, from: u32) -> Result<Streaming<(u32, String)>>;
    async fn cancel(&self, id: u32) -> Result<()>;
}

/// Offered by each worker, on the connection that it has opened.
#[iroh_service(package = "jobs.v1")]
trait Worker {
    /// Runs a job, and returns its log.
    async fn run(&self, seconds: u32, input: Streaming<Bytes>) -> Result<Streaming<String>>;
}

#[derive(Clone)]
struct Board {
    folder: Arc<Path>,
    token: blake3::Hash,
    jobs: watch::Sender<BTreeMap<u32, Job>>,
}

/// The name of a worker, in its session.
struct Name(String);

impl Board {
    fn open(folder: &Path) -> Result<Self> {
        let (token, saved) = (folder.join("token"), folder.join("jobs.json"));
        load_or_create_key(&token)?;
        let mut jobs = BTreeMap::<u32, Job>::new();
        if saved.try_exists()? {
            jobs = serde_json::from_slice(&fs::read(saved)?).map_err(io::Error::from)?;
        }
        for job in jobs.values_mut().filter(|job| job.state == State::Running) {
            job.state = State::Waiting;
        }
        Ok(Self {
            folder: folder.into(),
            token: blake3::hash(&fs::read(token)?),
            jobs: watch::Sender::new(jobs),
        })
    }

    fn input(&self, id: u32) -> PathBuf {
        self.folder.join(format!("{id}.input"))
    }

    /// Changes the jobs, and saves them before anyone sees the change.
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<u32, Job>) -> Result<T>) -> Result<T> {
        let mut result = Err(Status::internal("the jobs were not changed"));
        self.jobs.send_if_modified(|jobs| {
            let (mut changed, new) = (jobs.clone(), self.folder.join("jobs.new"));
            result = change(&mut changed).and_then(|value| {
                fs::write(&new, json!(changed).to_string())?;
                fs::File::options().write(true).open(&new)?.sync_all()?;
                fs::rename(new, self.folder.join("jobs.json"))?;
                *jobs = changed;
                Ok(value)
            });
            result.is_ok()
        });
        result
    }

    /// Moves a job to a state with a line in its log, unless the job has ended.
    fn advance(&self, id: u32, state: State, line: String) -> Result<()> {
        self.change(|jobs| {
            let job = jobs.get_mut(&id).ok_or_else(|| unknown(id))?;
            if matches!(job.state, State::Waiting | State::Running) {
                job.state = state;
                job.log.push(line);
            }
            Ok(())
        })
    }

    /// Waits for a job, and assigns it to a worker.
    async fn claim(&self, worker: &str) -> Result<(Claim, u32)> {
        let is_waiting = |job: &Job| job.state == State::Waiting;
        loop {
            drop(
                self.jobs
                    .subscribe()
                    .wait_for(|jobs| jobs.values().any(is_waiting))
                    .await,
            );
            let claimed = self.change(|jobs| {
                Ok(jobs
                    .iter_mut()
                    .find(|it| is_waiting(it.1))
                    .map(|(id, job)| {
                        job.state = State::Running;
                        job.log.push(format!("taken by {worker}"));
                        (*id, job.seconds)
                    }))
            })?;
            if let Some((id, seconds)) = claimed {
                return Ok((Claim(self.clone(), id), seconds));
            }
        }
    }

    async fn run(&self, worker: &WorkerClient, id: u32, seconds: u32) -> Result<()> {
        let input = Streaming::from_reader(File::open(self.input(id)).await?);
        let mut lines = worker.run(seconds, input).await?;
        while let Some(line) = lines.next().await {
            self.advance(id, State::Running, line?)?;
        }
        self.advance(id, State::Done, "done".into())
    }
}

/// A job that a worker has taken. It waits again if it has not ended when this value is dropped.
struct Claim(Board, u32);

impl Drop for Claim {
    fn drop(&mut self) {
        let _ = self
            .0
            .advance(self.1, State::Waiting, "the worker has left".into());
    }
}

impl Hub for Board {
    async fn enrol(&self, cx: &Context, token: String) -> Result<()> {
        // Hashes are compared in constant time.
        if blake3::hash(token.as_bytes()) != self.token {
            return Err(Status::unauthenticated("this is not the token of the hub"));
        }
        cx.session()?.set(Role("worker"));
        Ok(())
    }

    async fn take(&self, cx: &Context, name: String) -> Result<Streaming<u32>> {
        cx.session()?.set(Name(name.clone()));
        let (board, worker) = (self.clone(), WorkerClient::new(cx.caller()));
        let taken = Streaming::spawn(1, async move |taken| {
            loop {
                let (Claim(_, id), seconds) = &board.claim(&name).await?;
                taken.send(*id).await?;
                let mut changes = board.jobs.subscribe();
                // Dropping the call cancels the job on its worker.
                tokio::select! {
                    result = board.run(&worker, *id, *seconds) => result?,
                    _ = changes.wait_for(|jobs| jobs[id].state == State::Cancelled) => {}
                }
            }
        });
        Ok(taken.until_shutdown())
    }

    async fn stored(&self, id: u32) -> Result<u64> {
        let path = self.input(id);
        Ok(if path.try_exists()? {
            path.metadata()?.len()
        } else {
            0
        })
    }

    async fn submit(
        &self,
        id: u32,
        name: String,
        seconds: u32,
        from: u64,
        input: Streaming<Bytes>,
    ) -> Result<()> {
        // The answer to an earlier attempt may have been lost.
        if self.jobs.borrow().contains_key(&id) {
            return Ok(());
        }
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        let mut file = options.open(self.input(id)).await?;
        file.seek(SeekFrom::Start(from)).await?;
        copy_buf(&mut input.into_reader(), &mut file).await?;
        file.sync_all().await?;
        self.change(|jobs| {
            let (state, log) = (State::Waiting, Vec::new());
            jobs.entry(id).or_insert(Job {
                name,
                seconds,
                state,
                log,
            });
            Ok(())
        })
    }

    async fn follow(&self, id: u32, mut from: u32) -> Result<Streaming<(u32, String)>> {
        let mut jobs = self.jobs.subscribe();
        let lines = Streaming::spawn(16, async move |lines| {
            loop {
                let job = jobs.borrow_and_update().get(&id).cloned();
                let job = job.ok_or_else(|| unknown(id))?;
                for line in job.log.into_iter().skip(from as usize) {
                    lines.send((from, line)).await?;
                    from += 1;
                }
                if matches!(job.state, State::Done | State::Cancelled) {
                    return Ok(());
                }
                jobs.changed().await.map_err(io::Error::other)?;
            }
        });
        Ok(lines.until_shutdown())
    }

    async fn cancel(&self, id: u32) -> Result<()> {
        self.advance(id, State::Cancelled, "cancelled".into())
    }
}

fn unknown(id: u32) -> Status {
    Status::not_found(format!("there is no job {id}"))
}

/// Returns the page, and the events that keep it current.
fn page(board: &Board, peers: &ConnectedPeers, calls: &Metrics) -> axum::Router {
    let (jobs, peers, calls) = (board.jobs.subscribe(), peers.clone(), calls.clone());
    let events = async move || {
        Sse::new(Streaming::spawn(1, async move |events| {
            let mut jobs = jobs;
            loop {
                let workers = peers.sessions().into_iter().filter_map(|session| {
                    Some(json!({ "name": session.get::<Name>()?.0, "connection": session }))
                });
                let workers = Vec::from_iter(workers);
                let state = json!({ "jobs": *jobs.borrow_and_update(), "workers": workers, "calls": calls });
                events
                    .send(Event::default().data(state.to_string()))
                    .await?;
                let _ = timeout(Duration::from_secs(1), jobs.changed()).await;
            }
        }) as Streaming<Event>)
    };
    axum::Router::new()
        .route("/", get(Html(include_str!("jobs.html"))))
        .route("/events", get(events))
}

async fn hub(folder: &Path, address: &str, web: &str, monitor: &str) -> Result<()> {
    let roles = Roles::load(folder.join("roles.toml"))?
        .open([HubService::ENROL, WEB_ROUTES])
        .allow("worker", [HubService::TAKE])
        .allow("viewer", [HubService::FOLLOW])
        .allow(
            "user",
            [
                HubService::STORED,
                HubService::SUBMIT,
                HubService::FOLLOW,
                HubService::CANCEL,
            ],
        );
    let (board, peers, calls) = (Board::open(folder)?, ConnectedPeers::new(), Metrics::new());
    let page = page(&board, &peers, &calls);
    let router = Router::new()
        .add(HubServer::new(board))
        .peers(&peers)
        .layer(Authorize::new(roles))
        .layer(Measure::server(&calls));
    serve(router)
        .key_file(folder.join("hub.key"))
        .bind(address)
        .max_silence(SILENCE)
        .grpc(web)
        .routes(page)
        .monitor(Monitor::from(monitor).metrics(&calls))
        .await
}

struct Counter;

impl Worker for Counter {
    async fn run(&self, seconds: u32, input: Streaming<Bytes>) -> Result<Streaming<String>> {
        Ok(Streaming::spawn(16, async move |log| {
            let bytes = copy_buf(&mut input.into_reader(), &mut tokio::io::sink()).await?;
            log.send(format!("read {bytes} bytes")).await?;
            for second in 1..=seconds {
                sleep(Duration::from_secs(1)).await;
                log.send(format!("worked for {second} s")).await?;
            }
            Ok(())
        }))
    }
}

async fn work(ticket: &str, token: String, name: String) -> Result<()> {
    let enrol = async move |to| {
        HubClient::new(to)
            .enrol(&Context::background(), token)
            .await
    };
    let hub = HubClient::connect(ticket).offer(WorkerServer::new(Counter));
    let hub = hub.on_connect(enrol).max_silence(SILENCE).lazy().await?;
    let take = async move |()| hub.take(&Context::background(), name).await;
    let mut taken = Streaming::resume((), take, |_| ());
    while let Some(id) = taken.next().await {
        println!("running job {}", id?);
    }
    Ok(())
}

async fn submit(hub: &HubClient, name: &str, input: &str, seconds: u32) -> Result<()> {
    let [a, b, c, d, ..] = SecretKey::generate().to_bytes();
    let id = u32::from_le_bytes([a, b, c, d]);
    Streaming::upload(
        || async { Ok(Streaming::from_reader(File::open(input).await?)) },
        || hub.stored(id),
        |from, input| hub.submit(id, name.to_owned(), seconds, from, input),
    )
    .await?;
    println!("{id}");
    Ok(())
}

async fn follow(hub: HubClient, id: u32) -> Result<()> {
    let open = async move |from| hub.follow(id, from).await;
    let mut lines = Streaming::resume(0, open, |(number, _)| number + 1);
    while let Some(line) = lines.next().await {
        println!("{}", OneLine(line?.1));
    }
    Ok(())
}

async fn command(hub: &HubClient, name: &str, arguments: &[&str]) -> Result<()> {
    let number = |text: &str| {
        text.parse()
            .map_err(|_| Status::invalid_argument(format!("{text:?} is no number")))
    };
    match (name, arguments) {
        ("submit", [name, input, seconds]) => submit(hub, name, input, number(seconds)?).await,
        ("follow", [id]) => follow(hub.clone(), number(id)?).await,
        ("cancel", [id]) => hub.cancel(number(id)?).await,
        _ => Err(Status::invalid_argument(USAGE)),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Vec::from_iter(env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["key", file] => load_or_create_key(file).map(|key| println!("{}", key.public())),
        ["hub", folder, address, web, monitor] => hub(folder.as_ref(), address, web, monitor).await,
        ["work", ticket, token, name] => {
            work(ticket, fs::read_to_string(token)?, name.into()).await
        }
        [name, ticket, key, ref rest @ ..] => {
            let hub = HubClient::connect(ticket).key_file(key);
            let hub = hub.max_silence(SILENCE).await?;
            let result = command(&hub, name, rest).await;
            // Otherwise a hub that shuts down would wait for this connection.
            result.and(hub.close().await)
        }
        _ => Err(Status::invalid_argument(USAGE)),
    }
}

const USAGE: &str = "the top of examples/jobs.rs lists the commands";

/// Time after which a silent peer counts as gone. The job of a killed worker then runs again.
const SILENCE: Duration = Duration::from_secs(10);
