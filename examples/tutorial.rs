//! A hub with enrolled agents: the program of the tutorial.

use std::{
    collections::{BTreeMap, HashMap},
    env, fs,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use blixard_rpc::{
    Context, Peer, Result, Router, Status, iroh_service,
    middleware::{Allow, Authorize, Caller},
    peers::{ConnectedPeers, Session},
    serve,
    setup::{Serve, load_or_create_key},
    transport::iroh::{EndpointId, SecretKey},
};
use tokio::time::{Instant, sleep};

#[iroh_service(package = "fleet.v1")]
trait Hub {
    /// Admits a public key as an agent.
    async fn enrol(&self, name: String, key: String) -> Result<()>;
    /// Records the uptime of the calling agent.
    #[rpc(oneway)]
    async fn report(&self, cx: &Context, uptime: Duration);
    /// Returns the latest report of each agent.
    async fn uptimes(&self) -> Result<BTreeMap<String, Duration>>;
    /// Sends a notice to the connected agents, and returns how many have shown it.
    async fn announce(&self, text: String) -> Result<u32>;
}

#[iroh_service(package = "fleet.v1")]
trait Agent {
    #[rpc(deadline = "30s")]
    async fn show(&self, text: String) -> Result<()>;
}

#[derive(Clone, PartialEq)]
enum Role {
    Admin,
    Agent { name: String },
}

#[derive(Default)]
struct State {
    roles: HashMap<Peer, Role>,
    uptimes: BTreeMap<String, Duration>,
}

#[derive(Clone, Default)]
struct Fleet {
    state: Arc<Mutex<State>>,
    peers: ConnectedPeers,
}

impl Fleet {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no handler panics")
    }

    fn role(&self, peer: &Peer) -> Result<Role> {
        let role = self.state().roles.get(peer).cloned();
        role.ok_or_else(|| Status::permission_denied(format!("{peer} is not enrolled")))
    }
}

impl Hub for Fleet {
    async fn enrol(&self, name: String, key: String) -> Result<()> {
        let peer = parse_key(&key)?.into();
        let mut state = self.state();
        let role = Role::Agent { name };
        if state.roles.contains_key(&peer) || state.roles.values().any(|it| *it == role) {
            return Err(Status::already_exists("this key or name is taken"));
        }
        state.roles.insert(peer, role);
        Ok(())
    }

    async fn report(&self, cx: &Context, uptime: Duration) {
        if let Ok(Role::Agent { name }) = self.role(cx.peer()) {
            self.state().uptimes.insert(name, uptime);
        }
    }

    async fn uptimes(&self) -> Result<BTreeMap<String, Duration>> {
        Ok(self.state().uptimes.clone())
    }

    async fn announce(&self, text: String) -> Result<u32> {
        let show = async move |to| AgentClient::new(to).show(text).await;
        let answers = self.peers.call_all(show).collect().await;
        Ok(answers.iter().filter(|(_, it)| it.is_ok()).count() as u32)
    }
}

fn parse_key(text: &str) -> Result<EndpointId> {
    text.parse()
        .map_err(|_| Status::invalid_argument("expected a public key from `blixard key show`"))
}

fn authorize(fleet: &Fleet, caller: &Caller<'_>) -> Result<()> {
    match (fleet.role(caller.peer())?, caller.path()) {
        (Role::Admin, _) | (Role::Agent { .. }, "/fleet.v1.Hub/Report") => Ok(()),
        // The command line reads the schema before it calls.
        (_, path) if path.starts_with("/grpc.reflection.") => Ok(()),
        _ => Err(Status::permission_denied("only the admin may do this")),
    }
}

fn hub(admin: EndpointId) -> Serve {
    let fleet = Fleet::default();
    fleet.state().roles.insert(admin.into(), Role::Admin);
    let roles = fleet.clone();
    let rule = move |caller: &Caller<'_>| authorize(&roles, caller);
    let router = Router::new()
        .add(HubServer::new(fleet.clone()))
        .peers(&fleet.peers)
        .layer(Authorize::new(rule));
    serve(router)
        .admit(async move |session: Session| fleet.role(session.peer()).map(drop))
        .inspect(Allow::peers([admin]))
}

struct Screen;

impl Agent for Screen {
    async fn show(&self, text: String) -> Result<()> {
        println!("notice: {text:?}");
        Ok(())
    }
}

async fn agent(ticket: String, key: SecretKey) -> Result<()> {
    let (started, cx) = (Instant::now(), Context::background());
    let screen = AgentServer::new(Screen);
    let hub = HubClient::connect(ticket).key(key).offer(screen).await?;
    hub.report(&cx, started.elapsed()).await;
    hub.flush().await?;
    println!("the hub has the first report");
    loop {
        sleep(Duration::from_secs(5)).await;
        hub.report(&cx, started.elapsed()).await;
        if let Err(error) = hub.flush().await {
            eprintln!("a report is lost: {error}");
        }
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    match &env::args().skip(1).collect::<Vec<_>>()[..] {
        [mode, address, admin] if mode == "hub" => {
            let hub = hub(parse_key(admin)?).key_file("hub.key").bind(address);
            let server = hub.spawn().await?;
            fs::write("hub.ticket", server.ticket())?;
            println!("the ticket is in hub.ticket");
            server.until_signal().await
        }
        [mode, ticket, key_file] if mode == "agent" => {
            agent(ticket.clone(), load_or_create_key(key_file)?).await
        }
        _ => Err(Status::invalid_argument(
            "expected `hub ADDRESS ADMIN_KEY` or `agent TICKET KEY_FILE`",
        )),
    }
}

#[test]
fn an_agent_returns_after_an_outage() {
    const MINUTE: Duration = Duration::from_secs(60);
    for seed in 0..10 {
        blixard_rpc::testing::simulate(seed, async |sim| {
            let (cloud, ash) = (sim.host("cloud"), sim.host("ash"));
            let key = sim.host("test").key();
            let server = cloud.run(hub(key.public()).spawn()).await?;
            let admin = HubClient::connect(server.ticket()).key(key).await?;
            let public = ash.key().public().to_string();
            admin.enrol("ash".into(), public).await?;
            ash.spawn(agent(server.ticket(), ash.key()));
            sleep(Duration::from_secs(sim.random(1..60))).await;

            sim.partition(&cloud, &ash);
            sleep(5 * MINUTE).await;
            assert!(admin.uptimes().await?["ash"] < MINUTE);
            assert_eq!(admin.announce("anyone?".into()).await?, 0);

            sim.heal();
            sleep(MINUTE).await;
            assert!(admin.uptimes().await?["ash"] > 5 * MINUTE);
            assert_eq!(admin.announce("welcome back".into()).await?, 1);
            Ok(())
        });
    }
}
