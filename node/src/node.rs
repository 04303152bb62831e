//! [`Node`]: opens the services of a node, connects them, and reloads the configuration.

use std::{
    path::Path,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use blixard_raft_transport::Transport;
use blixard_rpc::{
    Channel, Layer as _, Peer, Router, Status,
    call::Request,
    inspect::InspectService,
    internal::small_file,
    middleware::{Caller, Measure, Next, from_fn},
    observe::Metrics,
    runner::{Carry, MigrationStrategy, Running},
    status::OneLine,
    transport::iroh::{Endpoint, IrohServer},
};
use blixard_services::{
    auth::{Access, Policy, Role},
    cluster::ClusterAdminService,
    data_folder::DataFolder,
    image::{self, ImageConfig, ImageFormat, ImageHost, Images as _, Provider},
    node::{Components, Condition, Watched},
    status::{Connections, StatusReports},
    trash::Trash,
    vm::{Accelerator, DiskFormat, HostConfig, Qemu, QemuConfig, VmHost},
};
use iroh_metrics::Registry;
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinSet,
    time::Instant,
};

use crate::{
    Failure,
    archive::{RESTORED, RESTORING},
    certificates::{Holder, Renewal, authority::NODE_VALIDITY},
    cluster::{
        ClusterHost, Parts, admission_store::AdmissionStore, dialler::Dialler,
        directory::Directory, enter::enter, gate::Gate, introduce::Introducer,
        tokens::TokensService,
    },
    config::{
        ConfigFile, ImageSettings, MemberSettings, NodeConfig, PageSettings, VmSettings, log,
        over_both,
    },
    control::{self, ControlHost, ControlServer, Holdings, OwnFolder, Publisher, Routing, Shared},
    disabled::Disabled,
    folders::Folders,
    generation::Generation,
    monitor::{
        Events, Host, PageKeys,
        carried::Carried,
        distance::Distances,
        metrics::{Reloads, Sources},
        page::Site,
        probes, watch,
    },
    program::{READY, VERSION},
    replica::{Members, Replica, api::NodeServer},
    store::{
        ClientStore,
        kv::{KvHost, KvServer},
    },
    systemd::Systemd,
};

/// Runs a node until it receives SIGTERM or SIGINT. On SIGHUP, the node reloads the transports of its services, the
/// transport for calls to other members, the access rules and the level of the log.
///
/// # Errors
///
/// Returns an error if the configuration file is invalid or a resource cannot be opened.
pub async fn run(file: &Path) -> Result<(), Failure> {
    // Handle SIGHUP from the beginning, because it would otherwise end the process while it starts. SIGTERM and
    // SIGINT should end a starting process, so they are handled later.
    let mut again = signal(SignalKind::hangup())?;
    let node = Node::start(file).await?;
    let mut end = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    println!("{READY}");
    let systemd = Systemd::ready();
    loop {
        tokio::select! {
            // The node logs the outcome.
            _ = again.recv() => drop(node.reload(file)),
            _ = end.recv() => break,
            _ = interrupt.recv() => break,
        }
    }
    systemd.stopping();
    node.shut_down().await;
    Ok(())
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    running: Running,
    endpoint: Option<Endpoint>,
    grace: Duration,
    calls: Metrics,
    routing: Arc<Routing>,
    gate: Gate,
    components: Components,
    machines: Option<VmHost<Qemu>>,
    images: Option<ImageHost>,
    reloads: Arc<Reloads>,
    events: Events,
    /// The configuration at the start, and after the last reload.
    files: (ConfigFile, Mutex<ConfigFile>),
    raft: Members,
    replica: Arc<Replica>,
    _renewal: Option<Renewal>,
    /// Tasks that end with the node.
    tasks: JoinSet<()>,
    _watched: Vec<Watched>,
    disabled: Disabled,
    /// Dropped last, so that no other process uses the folder before.
    _folder: DataFolder,
}

impl Node {
    /// Starts a node with a configuration file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is invalid or a resource cannot be opened.
    pub async fn start(file: &Path) -> Result<Self, Failure> {
        let mut config = NodeConfig::load(file)?;
        let loaded = ConfigFile::read(file)?;
        config
            .check_key()
            .map_err(|why| format!("{}: {why}", file.display()))?;
        // If a step fails, the values of the earlier steps are dropped in reverse order, and the data folder last.
        let storage = Storage::open(&config)?;
        let components = Components::new();
        let mut disabled = Disabled::default();
        let (renewal, certificates) = renew_certificates(&config);
        let member = Member::open(&config, &storage.folders).await?;
        let hosts = Hosts::open(&config, &storage, &member, &components, &mut disabled).await?;
        let distances = Distances::default();
        let watched = start_probes(&config, &storage, &member, &hosts, &components, &distances);

        let holdings = hosts.holdings(&config, storage.trash);
        let sources = metric_sources(&member, &hosts, &components);
        let router = route_services(&config, &member, &holdings, &components);
        let control = control_host(&config, &member, &router, &sources, holdings, certificates)?;
        let router = add_control_and_layers(router, &member, &control, &sources.calls);
        config.server.migration = served(&config, &disabled);
        let running = serve(&config, &loaded, router, &member, &hosts, &control.routing).await?;

        let (sources, events) = (Arc::new(sources), Events::default());
        serve_page(&config, &loaded, &running, &control, &sources, &events)?;
        record_start(&events, &config, file);
        let routing = Arc::clone(&control.routing);
        let mut tasks = JoinSet::new();
        tasks.spawn(watch(Arc::clone(&sources), events.clone()));
        spawn_cluster_tasks(&mut tasks, &config, &member, &hosts, distances, control);
        Ok(Self {
            running,
            endpoint: member.endpoint,
            grace: config.server.shutdown_grace,
            calls: sources.calls.clone(),
            routing,
            gate: member.gate,
            components,
            machines: hosts.machines,
            images: hosts.images,
            reloads: Arc::clone(&sources.reloads),
            events,
            files: (loaded.clone(), Mutex::new(loaded)),
            raft: member.status,
            replica: member.replica,
            _renewal: renewal,
            tasks,
            _watched: watched,
            disabled,
            _folder: storage.folder,
        })
    }

    /// Waits until the node knows a leader.
    pub async fn has_leader(&self) {
        while self.raft.condition() != Condition::Serving {
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Reloads the settings that can be changed at runtime. Either all of them are applied, or none.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is invalid.
    pub fn reload(&self, file: &Path) -> Result<(), Failure> {
        let done = self.apply(file);
        if let Err(error) = &done {
            // The mistakes may quote the file, so they are not on the status page.
            for mistake in error.to_string().lines() {
                tracing::error!(
                    kind = "reload",
                    mistake,
                    "the configuration file was not reloaded"
                );
            }
        }
        self.reloads.note(done.is_ok());
        done
    }

    fn apply(&self, file: &Path) -> Result<(), Failure> {
        let config = NodeConfig::load(file)?;
        let loaded = ConfigFile::read(file)?;
        let roles = Gate::check(&config.node.access)?;
        let configured = (served(&config, &self.disabled), config.carry());
        self.routing
            .configure(configured, loaded.is_pinned()?, |it| self.running.apply(it))?;
        self.gate.set_file(roles)?;
        log::reload(&loaded);
        self.report_changes(loaded);
        Ok(())
    }

    fn report_changes(&self, loaded: ConfigFile) {
        let mut last = self.files.1.lock().unwrap_or_else(PoisonError::into_inner);
        let mut applied = vec!["the roles"];
        applied.extend(
            last.changes(&loaded)
                .into_iter()
                .filter(|it| is_reloaded(it)),
        );
        let pending: Vec<_> = self
            .files
            .0
            .changes(&loaded)
            .into_iter()
            .filter(|it| !is_reloaded(it))
            .collect();
        let shown = "the configuration file was reloaded";
        let mut text = format!("{shown}; applied: {}", applied.join(", "));
        if !pending.is_empty() {
            text += &format!("; a restart is needed for: {}", pending.join(", "));
        }
        self.events
            .record_redacted("reload", !pending.is_empty(), &text, shown);
        *last = loaded;
    }

    /// Stops the node: transfers the leadership, refuses new calls, waits for calls in flight, and releases the machines, which keep running.
    pub async fn shut_down(mut self) {
        let began = Instant::now();
        self.tasks.abort_all();
        self.events
            .record("stop", false, "the node stops; its machines keep running");
        self.components.shutdown();
        self.replica.retire().await;
        // Stop the engine first. This ends the streams of other members, which would otherwise delay the shutdown.
        self.raft.shut_down().await;
        tokio::select! {
            () = self.running.shutdown(self.grace) => {}
            () = without_calls(&self.calls, began + PEER_PATIENCE) => {}
        }
        if let Some(machines) = self.machines {
            machines.close().await;
        }
        if let Some(images) = self.images {
            images.close().await;
        }
        if let Some(endpoint) = self.endpoint {
            let _ = tokio::time::timeout(CLOSE_PATIENCE, endpoint.close()).await;
        }
    }
}

/// The folders of a starting node.
struct Storage {
    folders: Arc<Folders>,
    trash: Trash,
    /// Dropped last, so that no other process uses the folder before.
    folder: DataFolder,
}

impl Storage {
    /// Locks the data folder, and removes the drafts of an earlier run.
    fn open(config: &NodeConfig) -> Result<Self, Failure> {
        let data = &config.node.data;
        let folder = DataFolder::open(data, &config.raft.cluster, config.node.id);
        let folder = folder.map_err(|error| format!("node.data: {error}"))?;
        if data.join(RESTORING).exists() {
            return Err(format!(
                "node.data: the restore of {} was interrupted: repeat `node restore`",
                data.display()
            )
            .into());
        }
        control::remove_drafts(data);
        let trash = Trash::new(data).kept_for(Duration::from_secs(
            86_400 * u64::from(config.node.trash_days.get()),
        ));
        let image_folders = config
            .vm
            .iter()
            .map(|it| &it.images)
            .chain(config.images.iter().map(|it| &it.shared));
        let folders = Arc::new(Folders::new(data, image_folders.cloned().collect()));
        Ok(Self {
            folders,
            trash,
            folder,
        })
    }
}

/// The parts that make a starting node a member of its cluster. The fields are dropped in the reverse order of their creation.
struct Member {
    status: Members,
    publisher: Publisher,
    own_folder: Arc<OwnFolder>,
    shared: Shared,
    directory: Directory,
    admissions: AdmissionStore,
    replica: Arc<Replica>,
    gate: Gate,
    transport: Transport,
    endpoint: Option<Endpoint>,
    connections: Connections,
}

impl Member {
    /// Binds the endpoint, reads the access rules, and starts the Raft engine.
    async fn open(config: &NodeConfig, folders: &Arc<Folders>) -> Result<Self, Failure> {
        let data = &config.node.data;
        let connections = Connections::new();
        let endpoint = bind_endpoint(config, &connections).await?;
        let dialler = Dialler::new(config, endpoint.as_ref())?;
        let transport = dialler.transport(config)?;
        let gate = Gate::open(&config.node.access, policy())?;

        let members = config.members.iter();
        let members = members.map(|it| (it.id, it.info().to_string())).collect();
        let replica = Arc::new(Replica::open(&transport, &data.join("raft"), members).await?);
        folders.hold(&["identity", "raft/log.redb", "raft/state.redb"]);
        let admissions = AdmissionStore::open(Arc::clone(&replica), gate.clone(), config).await?;
        let directory = Directory::new(Arc::clone(&replica), config.members.clone(), dialler);
        let shared = Shared::new(
            config.node.id,
            Arc::clone(&replica),
            directory.clone(),
            Generation::open(data)?,
        );
        let own_folder = Arc::new(OwnFolder::open(shared.clone(), config, Arc::clone(folders)));
        let publisher = Publisher::new(shared.clone());
        let mut status = replica.cluster();
        if let Some(me) = config.own_member() {
            status = status.key(*me.key.as_bytes());
        }
        Ok(Self {
            status,
            publisher,
            own_folder,
            shared,
            directory,
            admissions,
            replica,
            gate,
            transport,
            endpoint,
            connections,
        })
    }
}

/// The hosts of machines and images. A host is missing if the configuration has none, or if one of its files is damaged.
struct Hosts {
    machines: Option<VmHost<Qemu>>,
    images: Option<ImageHost>,
}

impl Hosts {
    async fn open(
        config: &NodeConfig,
        storage: &Storage,
        member: &Member,
        components: &Components,
        disabled: &mut Disabled,
    ) -> Result<Self, Failure> {
        let used: Arc<OnceLock<VmHost<Qemu>>> = Arc::default();
        let images = match (&config.images, &member.endpoint) {
            (Some(settings), Some(endpoint)) => {
                let used = config.vm.is_some().then(|| Arc::clone(&used));
                let config = image_config(config, settings, storage, member);
                let opened = open_images(settings, config, endpoint, used).await;
                disabled.unless_damaged("images", IMAGES, opened, components)?
            }
            _ => None,
        };
        let machines = match &config.vm {
            Some(settings) => {
                let (id, data) = (config.node.id, &config.node.data);
                let nodes = Nodes {
                    id,
                    directory: member.directory.clone(),
                    access: member.gate.access().clone(),
                };
                let images = images.clone();
                let images = images.map(|images| (images, others(id, member.directory.clone())));
                let configs = machine_configs(settings, data, storage, member);
                let opened = open_machines(settings, data, configs, nodes, images).await;
                disabled.unless_damaged("machines", MACHINES, opened, components)?
            }
            None => None,
        };
        if let Some(machines) = &machines {
            let _ = used.set(machines.clone());
            storage.folders.hold(&["machines.redb", "run"]);
        }
        if images.is_some() {
            storage
                .folders
                .hold(&["cache/images.redb", "cache/contents"]);
        }
        // A new image folder gets its label before the node is ready. The probe reports a wrong one.
        let _ = storage.folders.check();
        Ok(Self { machines, images })
    }

    fn holdings(&self, config: &NodeConfig, trash: Trash) -> Holdings {
        Holdings {
            machines: self.machines.clone(),
            images: self.images.clone(),
            trash,
            lacks_machines: config.vm.is_some() && self.machines.is_none(),
            lacks_images: config.images.is_some() && self.images.is_none(),
        }
    }
}

/// Starts the renewal of the node's certificate. This precedes each use of the certificate, so that a node starts after it has expired.
fn renew_certificates(config: &NodeConfig) -> (Option<Renewal>, Holder) {
    let tls = config.server.tls();
    let renewal = tls.map(|tls| Renewal::start(tls, NODE_VALIDITY));
    let certificates = Holder {
        folder: config.authority_folder(),
        tls: tls.cloned(),
    };
    certify_own_host(config, &certificates);
    (renewal, certificates)
}

/// Binds the iroh endpoint, if the node needs one.
async fn bind_endpoint(
    config: &NodeConfig,
    connections: &Connections,
) -> Result<Option<Endpoint>, Failure> {
    if !config.needs_iroh() {
        return Ok(None);
    }
    let builder = config.server.endpoint()?.hooks(connections.clone());
    let endpoint = builder.bind().await.map_err(|error| {
        let address = config
            .server
            .iroh_bind()
            .map(|address| format!(" = {address}"))
            .unwrap_or_default();
        format!("iroh.bind{address}: {error:#}: {PORT_HINT}")
    })?;
    Ok(Some(endpoint))
}

/// Starts the probes that report the health of the node's components.
fn start_probes(
    config: &NodeConfig,
    storage: &Storage,
    member: &Member,
    hosts: &Hosts,
    components: &Components,
    distances: &Distances,
) -> Vec<Watched> {
    let directory = member.directory.clone();
    let is_member = move |id| directory.members().iter().any(|it| it.id == id);
    let mut watched = probes::start(
        config,
        components,
        raft_condition(
            Arc::clone(&member.replica),
            Arc::clone(&member.own_folder),
            member.directory.clone(),
        ),
        (&member.transport, is_member, distances.clone()),
        member.endpoint.as_ref(),
        hosts.machines.as_ref(),
    );
    watched.extend(probes::watch_storage(
        components,
        Arc::clone(&storage.folders),
        Arc::clone(&member.replica),
        hosts.machines.clone(),
        hosts.images.clone(),
    ));
    watched
}

/// Creates the counters of the node, and collects them with the other sources of its metrics.
fn metric_sources(member: &Member, hosts: &Hosts, components: &Components) -> Sources {
    Sources {
        reloads: Arc::default(),
        calls: Metrics::new(),
        carried: Carried::default(),
        components: components.clone(),
        connections: member.connections.clone(),
        iroh: member.endpoint.as_ref().map(registry),
        transport: member.transport.clone(),
        cluster: Box::new(member.status.clone()),
        machines: hosts.machines.clone(),
        images: hosts.images.clone(),
    }
}

/// Returns a router with the services that a cluster can move between transports.
fn route_services(
    config: &NodeConfig,
    member: &Member,
    holdings: &Holdings,
    components: &Components,
) -> Router {
    let reports = StatusReports::new(VERSION)
        .cluster(member.status.clone())
        .peers(member.connections.clone());
    let mut router = Router::new()
        .add(components.server())
        .add(components.reporter().server())
        .add(reports.server())
        .add(member.replica.raft_server());
    if let Some(machines) = &holdings.machines {
        router = router.add(machines.server());
    }
    if let Some(images) = &holdings.images {
        router = router.add(images.server());
    }
    let host = ClusterHost::new(Parts {
        replica: Arc::clone(&member.replica),
        status: member.status.clone(),
        transport: member.transport.clone(),
        directory: member.directory.clone(),
        gate: member.gate.clone(),
        admissions: member.admissions.clone(),
        authority: config.authority_folder(),
        machines: holdings.machines.clone(),
        runs_machines: config.vm.is_some(),
        copies: config.node.data.join("machines.copy.new"),
    });
    let (shared, own) = (member.shared.clone(), holdings.clone());
    let host = host
        .images(holdings.images.clone())
        .guarded(move |id, how| control::check_departure(shared.clone(), own.clone(), id, how));
    router
        .add_dispatch(TokensService::descriptor(), host.clone())
        .add_dispatch(ClusterAdminService::descriptor(), host)
        .add(KvServer::new(KvHost {
            replica: Arc::clone(&member.replica),
            directory: member.directory.clone(),
        }))
        .add(NodeServer::new(ClientStore(Arc::clone(&member.replica))))
}

/// Creates the control service, which moves the services of `router` between transports.
fn control_host(
    config: &NodeConfig,
    member: &Member,
    router: &Router,
    sources: &Sources,
    holdings: Holdings,
    certificates: Holder,
) -> Result<ControlHost, Failure> {
    let services = router.services().map(|it| it.name).collect();
    let routing = Arc::new(Routing::new(
        member.shared.clone(),
        member.transport.clone(),
        config.server.mode,
        services,
    )?);
    let gate = member.gate.clone();
    let page = match (config.node.metrics, config.key_file()) {
        (Some(address), Some(key)) => Some(PageKeys::new(
            address,
            &small_file::read(key)?,
            move |key| gate.covers(key, Role::Viewer),
        )),
        _ => None,
    };
    Ok(ControlHost {
        shared: member.shared.clone(),
        routing,
        carried: sources.carried.clone(),
        gate: member.gate.clone(),
        admissions: member.admissions.clone(),
        raft: member.transport.clone(),
        holdings,
        page,
        certificates,
        data: Arc::new(config.node.data.clone().into()),
        started: std::time::Instant::now(),
    })
}

/// Adds the services that both transports always carry, and the layers that check and count all calls.
fn add_control_and_layers(
    router: Router,
    member: &Member,
    control: &ControlHost,
    calls: &Metrics,
) -> Router {
    let (callers, own_folder) = (control.carried.clone(), Arc::clone(&member.own_folder));
    router
        .add(ControlServer::new(control.clone()))
        // The gate requires an administrator, as for each method without a rule.
        .inspect(|_: &Caller<'_>| Ok(()))
        .layer(from_fn(move |request: Request, next: Next| {
            callers.note_caller(&request);
            let checked = own_folder.check(&request);
            async move {
                checked?;
                next.run(request).await
            }
        }))
        .layer(member.gate.clone())
        .layer(control.carried.clone())
        .layer(Measure::server(calls))
}

/// Starts the servers of both transports.
async fn serve(
    config: &NodeConfig,
    loaded: &ConfigFile,
    router: Router,
    member: &Member,
    hosts: &Hosts,
    routing: &Routing,
) -> Result<Running, Failure> {
    let runner = match member.endpoint.clone() {
        Some(endpoint) => {
            let contents = hosts.images.as_ref().map(ImageHost::protocol);
            let server = move |router| {
                let server = IrohServer::new(router);
                match contents {
                    Some(contents) => server.beside(image::ALPN, contents),
                    None => server,
                }
            };
            config.server.runner_on(router, endpoint, server).await?
        }
        None => config.server.runner(router).await?,
    };
    let configured = (config.server.migration.clone(), config.carry());
    routing.configure(configured, loaded.is_pinned()?, |strategy| {
        routing.served.set(strategy);
        Ok(())
    })?;
    Ok(runner.migration(routing.served.clone()).start()?)
}

/// Serves the metrics and the status page, if `node.metrics` is set.
fn serve_page(
    config: &NodeConfig,
    loaded: &ConfigFile,
    running: &Running,
    control: &ControlHost,
    sources: &Arc<Sources>,
    events: &Events,
) -> Result<(), Failure> {
    let Some((address, keys)) = config.node.metrics.zip(control.page.clone()) else {
        return Ok(());
    };
    let shared = control.shared.clone();
    let site = Site {
        others: Box::new(move || Box::pin(control::others(shared.clone()))),
        sources: Arc::clone(sources),
        events: events.clone(),
        host: Host::new(config.node.data.clone(), control.certificates.clone()),
        keys,
        settings: PageSettings::of(loaded)?,
    };
    let bound = site.serve(address, running);
    bound.map_err(|status| format!("node.metrics = {address}: {}", status.message()))?;
    Ok(())
}

/// Spawns the tasks that keep the node in step with its cluster.
fn spawn_cluster_tasks(
    tasks: &mut JoinSet<()>,
    config: &NodeConfig,
    member: &Member,
    hosts: &Hosts,
    distances: Distances,
    control: ControlHost,
) {
    let Member {
        shared,
        directory,
        admissions,
        gate,
        transport,
        ..
    } = member;
    let introducer = Introducer {
        status: member.status.clone(),
        directory: directory.clone(),
        transport: transport.clone(),
        gate: gate.clone(),
        admissions: admissions.clone(),
    };
    tasks.spawn(introducer.run());
    let members = directory.clone();
    tasks.spawn(distances.measure(transport.clone(), move |id| members.channel(id).ok()));
    if let Some(endpoint) = member.endpoint.clone() {
        let network = config.server.network.clone();
        tasks.spawn(async move { network.join_relays(&endpoint).await });
    }
    tasks.spawn(control::find_moved_members(shared.clone()));
    tasks.spawn(control::admit_admins(
        shared.clone(),
        gate.clone(),
        admissions.clone(),
    ));
    tasks.spawn(admissions.clone().follow());
    if let Some(machines) = &hosts.machines {
        tasks.spawn(member.publisher.clone().run(machines.clone()));
    }
    tasks.spawn(control::watch_removal(
        shared.clone(),
        hosts.machines.clone(),
    ));
    tasks.spawn(async move {
        let report = || control.own_report();
        tokio::join!(
            control.routing.follow(),
            control::drive(&control.shared, &report)
        );
    });
    let (data, id, directory) = (config.node.data.clone(), config.node.id, directory.clone());
    tasks.spawn(async move { enter(&data, id, directory).await });
}

/// Adds the host in the node's own URL to its certificate, because the address may have changed.
fn certify_own_host(config: &NodeConfig, certificates: &Holder) {
    let me = config.own_member();
    if let Some(Ok(Some(peer))) = me.map(MemberSettings::grpc_peer)
        && certificates.is_self_issued()
        && let Err(error) = certificates.add_name(peer.host().trim_matches(['[', ']']).to_owned())
    {
        tracing::warn!(error = %OneLine(&error), "the certificate lacks the address of this node");
    }
}

/// Returns the probe of the component `raft`.
fn raft_condition(
    replica: Arc<Replica>,
    folder: Arc<OwnFolder>,
    directory: Directory,
) -> impl Fn() -> Condition {
    move || {
        let removed = || {
            replica.is_removed().then(|| {
                "this node was removed from its cluster: `blixard member add` takes it back"
                    .to_owned()
            })
        };
        if let Some(why) = folder
            .problem()
            .or_else(|| replica.blocked())
            .or_else(removed)
        {
            return Condition::NotServing(why);
        }
        match (replica.cluster().condition(), directory.outdated_address()) {
            (Condition::Serving, Some(why)) => Condition::Degraded(why),
            (condition, _) => condition,
        }
    }
}

/// Returns when no call has been in flight for a moment, but not before `earliest`. The servers would wait for seconds until peers that
/// are frozen or gone have confirmed the shutdown.
async fn without_calls(calls: &Metrics, earliest: Instant) {
    let mut until = earliest;
    loop {
        if calls.calls_in_flight() > 0 {
            until = until.max(Instant::now() + LAST_RESPONSE_TIME);
        }
        if Instant::now() >= until {
            return;
        }
        tokio::time::sleep(LAST_RESPONSE_TIME / 50).await;
    }
}

/// Returns the transports of the services according to the configuration file.
fn served(config: &NodeConfig, disabled: &Disabled) -> MigrationStrategy {
    // A node without data must accept the log on any transport to which the cluster has moved.
    let strategy = over_both(
        disabled.without(&config.server.migration),
        "blixard.raft.v1.RaftService",
    );
    strategy
        .service(control::NAME, Carry::default())
        .service(InspectService::descriptor().name, Carry::default())
}

/// Records the start of a node. Only the log contains its configuration.
fn record_start(events: &Events, config: &NodeConfig, file: &Path) {
    let page = config
        .node
        .metrics
        .map(|it| format!(", status page at http://{it}/"));
    let shown = format!(
        "node {} of {} has started with version {}",
        config.node.id, config.raft.cluster, VERSION
    );
    let text = format!(
        "{shown} and {}: mode {}, data in {}{}",
        file.display(),
        config.server.mode.name(),
        config.node.data.display(),
        page.unwrap_or_default()
    );
    events.record_redacted("start", false, &text, &shown);
    let restored = config.node.data.join(RESTORED);
    if let Some((user, archive)) = std::fs::read_to_string(&restored)
        .unwrap_or_default()
        .split_once('\n')
    {
        tracing::info!(
            kind = "audit",
            caller = user,
            "the node was restored from {}",
            OneLine(&archive)
        );
        // Otherwise the line appears again.
        let _ = std::fs::remove_file(restored);
    }
}

/// Returns the configuration of the image service, with the providers and relays that it may dial.
fn image_config(
    config: &NodeConfig,
    settings: &ImageSettings,
    storage: &Storage,
    member: &Member,
) -> ImageConfig {
    // Other members report the relays of this node as a part of their addresses.
    let own_relays = config.server.network.relays();
    let own_relays = own_relays.iter().map(ToString::to_string);
    let relays = Vec::from_iter(settings.relays.iter().cloned().chain(own_relays));
    ImageConfig::new(&config.node.data)
        .trash(storage.trash.clone())
        .access(member.gate.access())
        .members(others(config.node.id, member.directory.clone()))
        .providers(settings.providers.iter().map(Provider::from))
        .relays(relays)
}

/// Opens the image service. Images that are used by machines are kept in the cache.
async fn open_images(
    settings: &ImageSettings,
    mut config: ImageConfig,
    endpoint: &Endpoint,
    used: Option<Arc<OnceLock<VmHost<Qemu>>>>,
) -> Result<ImageHost, Status> {
    if let Some(used) = used {
        config = config.users(move || used.get().map(VmHost::bases));
    }
    config.images.clone_from(&settings.shared);
    config.max_cached_bytes = settings.max_cached_bytes;
    ImageHost::open(config, endpoint.clone()).await
}

/// Returns the members from which images can be fetched.
fn others(id: u64, directory: Directory) -> impl Fn() -> Vec<Provider> + Send + Sync {
    move || {
        directory
            .members()
            .iter()
            .filter(|it| it.id != id && it.iroh.is_some())
            .map(|it| it.provider())
            .collect()
    }
}

/// Fetches an image under a name that is derived from its hash, unless the image is already available.
async fn fetch(
    images: ImageHost,
    from: Vec<Provider>,
    hash: String,
    format: DiskFormat,
) -> Result<(), Status> {
    if images.file(&hash).await.is_ok() {
        return Ok(());
    }
    let format = match format {
        DiskFormat::Qcow2 => ImageFormat::Qcow2,
        _ => ImageFormat::Raw,
    };
    let name = format!("base-{}", hash.get(..32).unwrap_or_default());
    let mut events = images.get(name, hash, format, from).await?;
    while let Some(event) = events.next().await {
        event?;
    }
    Ok(())
}

/// The other nodes, which can receive machines.
struct Nodes {
    id: u64,
    directory: Directory,
    access: Access,
}

impl Nodes {
    /// Returns the channel to a node, which must have the role `node` to receive machines.
    fn channel(&self, name: &str) -> Result<Channel, Status> {
        let members = self.directory.members().into_iter();
        let others: Vec<_> = members.filter(|it| it.id != self.id).collect();
        let Some(node) = others.iter().find(|it| it.id.to_string() == name) else {
            let known: Vec<String> = others.iter().map(|it| it.id.to_string()).collect();
            return Err(Status::not_found(format!(
                "no node {name:?}: the other nodes are {known:?}"
            )));
        };
        let key = Peer::Key(*node.key.as_bytes());
        if !self.access.permits(&key, RECEIVE) {
            return Err(Status::permission_denied(format!(
                "the key {key} of node {name} may not receive machines: give it the role node in the file `node.access`"
            )));
        }
        self.directory.channel(node.id)
    }
}

/// Returns the configurations of the machine service, which asks the cluster before it creates or receives a machine, and of QEMU.
fn machine_configs(
    settings: &VmSettings,
    data: &Path,
    storage: &Storage,
    member: &Member,
) -> (HostConfig, QemuConfig) {
    let (creator, receiver) = (member.publisher.clone(), member.publisher.clone());
    let folders = Arc::clone(&storage.folders);
    let host = HostConfig::default()
        .health_check_addresses(settings.health_check_addresses.clone())
        .trash(storage.trash.clone())
        .copied(member.replica.is_in_doubt())
        .verified_storage(move || folders.check().map_err(Status::failed_precondition))
        .before_create(move |vm| creator.clone().claim(vm))
        .before_receive(move |vm| receiver.clone().announce(vm));
    let qemu = QemuConfig::new(data)
        .bridges(settings.bridges.clone())
        .port_addresses(settings.port_addresses.clone());
    (host, qemu)
}

/// Opens the machine service. Machines can migrate to the other nodes. Their disks can be based on images, which are
/// fetched from other nodes if necessary.
async fn open_machines(
    settings: &VmSettings,
    data: &Path,
    (mut host, mut qemu): (HostConfig, QemuConfig),
    nodes: Nodes,
    images: Option<(
        ImageHost,
        impl Fn() -> Vec<Provider> + Send + Sync + 'static,
    )>,
) -> Result<VmHost<Qemu>, Status> {
    // The test of a KVM that does not work keeps a processor busy for 15 seconds.
    if std::env::var_os("BLIXARD_NO_KVM").is_some_and(|it| !it.is_empty()) {
        tracing::warn!("machines are emulated, which is slow, because BLIXARD_NO_KVM is set");
        qemu.accelerator = Accelerator::Tcg;
    }
    qemu.binary.clone_from(&settings.binary);
    qemu.images.clone_from(&settings.images);
    if let Some((images, from)) = images {
        let (known, shared) = (images.clone(), images.clone());
        let find = move |hash: String| {
            let images = known.clone();
            async move { images.file(&hash).await }
        };
        qemu = qemu.bases(find, move |file| shared.shares(file));
        let known = images.clone();
        host = host.readers(move |key, hash| {
            let images = known.clone();
            async move { images.check_reader(key, &hash).await }
        });
        host = host.fetch(move |hash, format| fetch(images.clone(), from(), hash, format));
    }
    host = host.nodes(move |name| nodes.channel(name));
    if let Some(bytes) = settings.memory_bytes {
        host = host.memory_bytes(bytes);
    }
    VmHost::open_with(data, Qemu::open(qemu)?, host).await
}

/// Returns the metrics of the iroh endpoint, with the prefix `iroh_`.
fn registry(endpoint: &Endpoint) -> Registry {
    let mut registry = Registry::default();
    registry
        .sub_registry_with_prefix("iroh")
        .register_all(endpoint.metrics());
    registry
}

/// Returns the roles that the methods require, including the methods of the key-value store.
fn policy() -> Policy {
    let store = |method: &str| format!("/raft_cluster.v1.Node/{method}");
    let cluster = |method: &str| format!("/blixard.cluster.v1.ClusterService/{method}");
    let kv = |method: &str| format!("/blixard.kv.v1.KvService/{method}");
    control::policy(Policy::new())
        .needs(kv("Get"), Role::Viewer)
        .needs(kv("List"), Role::Viewer)
        .needs(kv("Put"), Role::Operator)
        .needs(kv("Remove"), Role::Operator)
        .needs(kv("Forward"), Role::Node)
        .needs(cluster("List"), Role::Viewer)
        .needs(cluster("Forward"), Role::Node)
        .needs("/blixard.token.v1.TokenService/Forward", Role::Node)
        .needs(store("Put"), Role::Operator)
        .needs(store("Get"), Role::Viewer)
        .needs(store("Local"), Role::Viewer)
        .needs(store("Status"), Role::Viewer)
}

/// Returns whether a change of this key takes effect without a restart.
fn is_reloaded(key: &str) -> bool {
    key.starts_with("migration.")
        || ["raft.carry", "node.access", "log.level", "transport.pinned"].contains(&key)
}

const PORT_HINT: &str = "does this node run already, or does another program use the port?";
const IMAGES: &str = "blixard.image.v1.ImageService";
const MACHINES: &str = "blixard.vm.v1.VmService";
/// Method that a node calls to send a machine. The receiving node needs the role that the method requires as well.
const RECEIVE: &str = "/blixard.vm.v1.VmService/Receive";
/// Time from the beginning of a shutdown in which peers without calls can move to other nodes.
const PEER_PATIENCE: Duration = Duration::from_millis(1400);
/// Time in which the response of the last call reaches its client.
const LAST_RESPONSE_TIME: Duration = Duration::from_millis(500);
/// Time for peers to confirm that their connections over iroh are closed. iroh would wait for seconds if a peer is down.
const CLOSE_PATIENCE: Duration = Duration::from_millis(200);
/// Interval between checks for a leader.
const PAUSE: Duration = Duration::from_millis(200);
