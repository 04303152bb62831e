//! Processes in other languages, and the server and schema files that they use.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use blixard_harness::tools::{find, root};
use blixard_rpc::{
    Router,
    schema::{ServiceDescriptor, file_descriptor_set},
    transport::grpc::{GrpcHandle, GrpcServer, Origins},
};
use blixard_services::health::{HealthService, Reporter};
use prost::Message as _;

use super::service::{ProbeHandler, ProbeService};

/// Names of the checks that a client in every language must pass.
pub(super) const CHECKS: &[&str] = &[
    "unary",
    "server_streaming",
    "client_streaming",
    "bidirectional",
    "metadata",
    "deadline",
    "cancellation",
    "status",
    "details",
    "limits",
    "compression",
    "many_at_once",
    "health",
];

/// Returns the command for a program in the folder `python`, or `None` if grpcio is not installed.
pub(super) fn python(name: &str) -> Option<Command> {
    let mut command = Command::new(find("PYTHON_WITH_GRPC", "python/bin/python")?);
    // Python writes no cache files next to the sources.
    command
        .arg(root().join("tests/system/foreign/python").join(name))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    Some(command)
}

/// Returns the command for a program in the folder `node`, or `None` if the npm packages are not installed.
pub(super) fn node(name: &str) -> Option<Command> {
    let mut command = Command::new("node");
    command
        .arg(root().join("tests/system/foreign/node").join(name))
        .env("NODE_PACKAGES", find("NODE_PACKAGES", "node")?);
    Some(command)
}

/// Returns the services of the test server.
pub(super) fn services() -> [&'static ServiceDescriptor; 2] {
    [ProbeService::descriptor(), HealthService::descriptor()]
}

/// Our server with the test service, health and reflection.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    _reporter: Reporter,
    _handle: GrpcHandle,
}

impl Server {
    pub(super) async fn start() -> Self {
        Self::for_pages_of(Origins::only([""; 0])).await
    }

    /// Starts a server that browsers may call from pages of these origins.
    pub(super) async fn for_pages_of(origins: Origins) -> Self {
        let reporter = Reporter::new();
        reporter.set_serving(ProbeService::descriptor().name);
        let router: Router = ProbeHandler::default().router().add(reporter.server());
        let server = GrpcServer::new(router.reflection().unwrap());
        let handle = server
            .web(origins)
            .connect_protocol()
            .bind("127.0.0.1:0")
            .await
            .unwrap();
        Self {
            address: handle.local_addr().unwrap(),
            _reporter: reporter,
            _handle: handle,
        }
    }
}

/// A temporary folder with the schema as `.proto` files and as a descriptor set.
pub(super) struct Schema(PathBuf);

impl Schema {
    pub(super) fn write(name: &str) -> Self {
        let folder = env::temp_dir().join(format!("blixard-foreign-{name}-{}", std::process::id()));
        let golden = blixard_rpc_schema::Golden::compare(&folder, &services()).unwrap();
        golden.write().unwrap();
        let set = file_descriptor_set(&services()).unwrap().encode_to_vec();
        fs::write(folder.join("set.bin"), set).unwrap();
        Self(folder)
    }

    /// Returns the folder of the `.proto` files.
    pub(super) fn folder(&self) -> &Path {
        &self.0
    }

    /// Returns the path of the descriptor set.
    pub(super) fn set(&self) -> PathBuf {
        self.0.join("set.bin")
    }
}

impl Drop for Schema {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A process. Dropping the handle kills the process.
pub(super) struct Program(Child);

impl Program {
    pub(super) fn start(command: &mut Command) -> (Self, BufReader<std::process::ChildStdout>) {
        let child = command.stdout(Stdio::piped()).stdin(Stdio::null()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
        let output = BufReader::new(child.stdout.take().unwrap());
        (Self(child), output)
    }

    /// Starts a server, whose first printed line is its port.
    pub(super) fn start_server(command: &mut Command) -> (Self, SocketAddr) {
        let (program, mut output) = Self::start(command);
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        let port: u16 = line
            .trim()
            .parse()
            .unwrap_or_else(|_| panic!("{command:?} printed {line:?} instead of a port"));
        (program, ([127, 0, 0, 1], port).into())
    }

    /// Runs a client, and checks that it prints `ok` and a name for each of these checks and exits successfully.
    pub(super) async fn run_client(mut command: Command, expected: &[&str]) {
        let run = tokio::task::spawn_blocking(move || {
            let (mut program, output) = Self::start(&mut command);
            let printed: Vec<String> = output.lines().map(|line| line.unwrap()).collect();
            (printed, program.0.wait().unwrap())
        });
        let (printed, status) = run.await.unwrap();
        let expected: Vec<String> = expected.iter().map(|name| format!("ok {name}")).collect();
        assert_eq!(printed, expected);
        assert!(status.success(), "{status}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
