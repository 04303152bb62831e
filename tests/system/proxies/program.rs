//! Processes that a test starts and stops.

use std::{
    io::{BufRead, BufReader},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::{Child, ChildStdout, Command, ExitStatus, Stdio},
    sync::{Mutex, Once},
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::proxies::rounds;

/// A process. Dropping the handle kills the process.
pub(crate) struct Program {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Program {
    /// Starts a process. Its standard input is open until [`Self::end_input`].
    pub(crate) fn start(command: &mut Command) -> Self {
        raise_file_limit();
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let spawned = command.spawn();
        let mut child = spawned.unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
        let output = BufReader::new(child.stdout.take().unwrap());
        Self { child, output }
    }

    /// Returns the next line that the process prints, or `None` at the end.
    pub(crate) fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let length = self.output.read_line(&mut line).unwrap();
        (length > 0).then(|| line.trim_end().to_owned())
    }

    /// Waits until the process prints this line.
    pub(crate) fn expect(&mut self, line: &str) {
        let printed = self.line();
        assert_eq!(printed.as_deref(), Some(line));
    }

    /// Closes the standard input, which tells our programs to stop.
    pub(crate) fn end_input(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Waits until the process has exited.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }

    /// Waits until a server listens at `address`.
    pub(crate) fn wait_for(&mut self, address: SocketAddr) {
        let started = Instant::now();
        while TcpStream::connect(address).is_err() {
            let exited = self.child.try_wait().unwrap();
            assert!(exited.is_none(), "the process ended: {exited:?}");
            assert!(started.elapsed() < SOON, "nothing listens at {address}");
            sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Our server in a process of its own.
pub(crate) struct Server {
    program: Program,
    pub(crate) address: SocketAddr,
}

impl Server {
    /// Starts a server at a free port.
    pub(crate) fn start() -> Self {
        Self::at((Ipv4Addr::LOCALHOST, free_port()).into())
    }

    /// Starts a server at an address that another server may share.
    pub(crate) fn at(address: SocketAddr) -> Self {
        let program = serving(&address.to_string());
        Self { program, address }
    }

    /// Starts a server whose connections have a maximum age.
    pub(crate) fn with_max_age(age: Duration) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let age_ms = age.as_millis().to_string();
        let mut program = Program::start(peer().args(["serve", &address.to_string(), &age_ms]));
        program.expect("listening");
        Self { program, address }
    }

    /// Tells the server to stop, and waits until it has drained its connections and exited.
    pub(crate) fn stop(mut self) {
        self.program.end_input();
        let status = self.program.wait();
        assert!(status.success(), "the server ended with {status}");
    }

    /// Stops the server and starts another one at its address.
    pub(crate) fn restart(&mut self) {
        let address = self.address;
        self.program.end_input();
        let status = self.program.wait();
        assert!(status.success(), "the server ended with {status}");
        self.program = Self::at(address).program;
    }
}

/// Restarts one server after the other, with a pause between them.
pub(crate) fn restart_each(servers: &mut [Server; 2], pause: Duration) {
    for restart in 0..2 * rounds() {
        if restart > 0 {
            sleep(pause);
        }
        servers[restart % 2].restart();
    }
}

/// Pause between the restarts of servers behind a proxy. It exceeds the 1.2 s for which a gRPC client
/// waits after one failed connection.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_millis(1500);

/// Starts our server at an address with a port, or at `unix:` with a path.
pub(crate) fn serving(address: &str) -> Program {
    let mut program = Program::start(peer().args(["serve", address]));
    program.expect("listening");
    program
}

/// Returns the program whose source is in `peer`.
pub(crate) fn peer() -> Command {
    Command::new(env!("CARGO_BIN_EXE_proxied"))
}

/// Returns a free TCP port below 32,768. Linux uses higher ports for outgoing connections.
pub(crate) fn free_port() -> u16 {
    // The UDP port of the same number marks the port as taken, also for tests in other processes.
    static TAKEN: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
    let take = |port: u16| {
        let mark = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        TAKEN.lock().unwrap().push(mark);
        Some(port)
    };
    (20_000..30_000).find_map(take).unwrap()
}

/// Raises the limit of open files for this process and its children. Many systems allow 1024 files, and a proxy needs two for each
/// connection.
fn raise_file_limit() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).expect("a process may raise its limit to the hard one");
    });
}

/// Time that a process gets to start.
const SOON: Duration = Duration::from_secs(20);
