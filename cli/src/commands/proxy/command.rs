//! The arguments of `blixard proxy`, and its server.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _},
};

use blixard_rpc::transport::grpc::GrpcConfig;
use blixard_rpc::{
    Layer as _, Router,
    middleware::CallPolicy,
    serve,
    transport::{
        grpc::{GrpcHandle, GrpcPeer, GrpcServer, Origins},
        iroh::SHUTDOWN_GRACE,
    },
};
use clap::Args;
use serde_json::json;
use tokio::net::TcpListener;

use super::{listener::OwnerListener, owner::own_user};
use crate::{
    error::{Error, Result},
    output::Output,
    schema::{SchemaArgs, SchemaCache},
    session::signals,
    target::{BufferArgs, Remote, TargetArgs, Transport},
    upstream,
};

/// Open a local port for gRPC, gRPC-Web and Connect that forwards all calls to a target
///
/// Prints the address of the port. Its clients call the target with the ticket, the key or the certificate of this command, so it serves only
/// programs of the same user.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard proxy \"$TICKET\"
  blixard proxy \"$TICKET\" --listen unix:proxy.sock
  blixard proxy \"$TICKET\" --listen 127.0.0.1:8080 --origin http://localhost:5173")]
pub(crate) struct Proxy {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    buffer: BufferArgs,
    /// TCP address, its port alone, local:NAME or unix:PATH; port 0 selects a free port
    #[arg(short, long, value_name = "ADDRESS", default_value = "127.0.0.1:50051", value_parser = parse_listen)]
    listen: Listen,
    /// Serve all users of this machine
    #[arg(long)]
    all_users: bool,
    /// Serve everyone who reaches the port, also from other machines, without encryption
    #[arg(long)]
    allow_everyone: bool,
    /// Allow calls from web pages of this origin, or of all origins with '*'
    #[arg(long, value_name = "URL", value_parser = parse_origin)]
    origin: Vec<String>,
    /// Ignore fields and enum values in JSON that the schema does not have
    #[arg(long)]
    allow_unknown_fields: bool,
    /// Service config of gRPC, in JSON, with timeouts, retries and hedging for each method
    #[arg(long, value_name = "FILE")]
    service_config: Option<std::path::PathBuf>,
    #[command(flatten)]
    schema: SchemaArgs,
}

#[derive(Clone, Debug)]
enum Listen {
    Tcp(SocketAddr),
    /// Path of a local socket.
    Local(std::path::PathBuf),
}

impl Proxy {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let policy = self.policy()?;
        let remote = self.target.open().await?;
        let result = self.serve(&remote, policy, output).await;
        let closed = remote.close().await;
        result.and(closed)
    }

    fn policy(&self) -> Result<Option<CallPolicy>> {
        let Some(path) = &self.service_config else {
            return Ok(None);
        };
        let text = crate::text::read_file(path).map_err(|it| Error::file("read", path, it))?;
        CallPolicy::from_json(&text)
            .map(Some)
            .map_err(|it| Error::file("use", path, it.message()))
    }

    async fn serve(
        &self,
        remote: &Remote,
        policy: Option<CallPolicy>,
        output: Output,
    ) -> Result<()> {
        let schema = SchemaCache::new(&self.schema, remote.channel())?;
        let origins = if self.origin.iter().any(|origin| origin == "*") {
            Origins::any()
        } else {
            Origins::only(&self.origin)
        };
        let router = Router::new()
            .fallback(upstream::logged(
                policy
                    .iter()
                    .fold(remote.channel(), |channel, it| it.layer(channel)),
            ))
            .limits(self.target.sizes.of_tunnel());
        let router = self
            .target
            .max_silence
            .into_iter()
            .fold(router, Router::max_silence);
        // Stock clients put all their streams on one connection.
        let config = GrpcConfig {
            max_calls_per_connection: 16_384,
            max_inbound_bytes: self.buffer.max_buffer_bytes,
            ..GrpcConfig::default()
        };
        let (max_unread_bytes, is_public) = (self.buffer.max_buffer_bytes, self.allow_everyone);
        let ignores_unknown = self.allow_unknown_fields;
        let configure = move |router: Router| {
            let server = if is_public {
                GrpcServer::with_config(router.allow_everyone(), config).plaintext()
            } else {
                GrpcServer::with_config(router, config)
            };
            server
                .max_unread_bytes(max_unread_bytes)
                .web(origins)
                .ignore_unknown_json(ignores_unknown)
                .connect_protocol_with(move || schema.clone().get())
        };
        match &self.listen {
            Listen::Tcp(address) => {
                Self::check_loop(*address, remote)?;
                let server = self.listen_at(*address, configure(router)).await?;
                let url = format!("http://{}", server.local_addr().unwrap_or(*address));
                let shutdown = async || server.shutdown(SHUTDOWN_GRACE).await;
                forward(remote, &url, output, shutdown).await
            }
            Listen::Local(path) => {
                let server = serve(router).grpc_server(configure).grace(SHUTDOWN_GRACE);
                let server = if self.all_users || self.allow_everyone {
                    server.local_for_all_users(path)
                } else {
                    server.local(path)
                };
                let server = server.spawn().await.map_err(Error::rejected)?;
                let url = server.local_target().unwrap_or_default().to_owned();
                forward(remote, &url, output, async || server.shutdown().await).await
            }
        }
    }

    async fn listen_at(&self, address: SocketAddr, server: GrpcServer) -> Result<GrpcHandle> {
        let owner = self.only_user(address)?;
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Error::usage(if error.kind() == ErrorKind::AddrInUse {
                let port = address.port();
                format!("port {port} is in use; stop the other program, or choose another port with --listen")
            } else {
                format!("cannot listen at {address}: {error} (--listen)")
            })
        })?;
        Ok(match owner {
            Some(owner) => server.spawn(OwnerListener::new(listener, owner)),
            None => server.spawn(listener),
        })
    }

    /// Returns the user who may use a TCP port, or `None` if the arguments admit all users.
    fn only_user(&self, address: SocketAddr) -> Result<Option<u32>> {
        if !self.allow_everyone && !address.ip().to_canonical().is_loopback() {
            return Err(Error::usage(format!(
                "at {address}, other machines could call the target with your rights, without encryption; \
                 listen at 127.0.0.1, or add --allow-everyone"
            )));
        }
        if self.all_users || self.allow_everyone {
            return Ok(None);
        }
        own_user().map(Some).ok_or_else(|| {
            Error::usage(
                "this system does not tell which user connects to a TCP port; write --listen local:NAME for a socket \
                 that only you can use, or add --all-users",
            )
        })
    }

    fn check_loop(address: SocketAddr, remote: &Remote) -> Result<()> {
        let own = address.ip();
        let is_own = |it: SocketAddr| {
            it.ip() == own
                || it.ip().is_unspecified()
                || own.is_unspecified() && it.ip().is_loopback()
        };
        if let Transport::Grpc(channel) = &remote.0
            && let peer = channel.peer()
            && !peer.is_local()
            && peer.port() == address.port()
            && (peer.host(), peer.port())
                .to_socket_addrs()
                .is_ok_and(|mut all| all.any(is_own))
        {
            return Err(Error::usage(
                "the proxy would forward calls to itself; choose another port with --listen",
            ));
        }
        Ok(())
    }
}

/// Prints the address of a running proxy, and shuts the proxy down at a signal.
async fn forward(
    remote: &Remote,
    url: &str,
    output: Output,
    shutdown: impl AsyncFnOnce(),
) -> Result<()> {
    upstream::check(remote).await;
    let mut signals = signals()?;
    output.result(&json!({ "url": url }), [url])?;
    output.hint("Forwarding gRPC, gRPC-Web and Connect calls until Ctrl-C.");
    signals.next().await;
    tokio::select! {
        () = shutdown() => {}
        () = signals.next() => {}
    }
    Ok(())
}

fn parse_listen(text: &str) -> Result<Listen, String> {
    if !matches!(text.trim().split_once(':'), Some(("unix" | "local", _))) {
        return Ok(Listen::Tcp(parse_address(text)?));
    }
    let socket = text.parse::<GrpcPeer>();
    let socket = socket.map_err(|status| status.message().to_owned())?;
    let path = socket
        .unix_path()
        .ok_or("expected local:NAME or unix:PATH")?;
    // Without a folder, the server would take the path for a name.
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    Ok(Listen::Local(path))
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    if let Ok(port) = text.trim().trim_start_matches(':').parse::<u16>()
        && !text.contains("::")
    {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    let found = text
        .trim()
        .to_socket_addrs()
        .ok()
        .and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
    found.ok_or("expected an address with a port, such as 127.0.0.1:50051")
}

fn parse_origin(text: &str) -> Result<String, &'static str> {
    let host = text
        .trim_end_matches('/')
        .split_once("://")
        .map(|(_, host)| host);
    let is_valid = text == "*" || host.is_some_and(|host| !host.contains(['/', '*', ' ']));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a scheme and a host without a path, such as http://localhost:5173")
}
