//! `blixard proxy`.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};

use blixard_rpc::transport::grpc::GrpcConfig;
use blixard_rpc::{
    Layer as _, Router,
    middleware::CallPolicy,
    transport::{
        grpc::{GrpcServer, Origins},
        iroh::SHUTDOWN_GRACE,
    },
};
use clap::Args;
use serde_json::json;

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
/// Prints the address of the port. Every program that reaches the port calls the target with the key or the certificate of this command.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard proxy \"$TICKET\"
  blixard proxy \"$TICKET\" --listen 127.0.0.1:8080 --origin http://localhost:5173")]
pub(crate) struct Proxy {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    buffer: BufferArgs,
    /// TCP address, or only its port; port 0 selects a free port
    #[arg(short, long, value_name = "ADDRESS", default_value = "127.0.0.1:50051", value_parser = parse_address)]
    listen: SocketAddr,
    /// Allow calls from web pages of this origin, or of all origins with '*'
    #[arg(long, value_name = "URL", value_parser = parse_origin)]
    origin: Vec<String>,
    /// Service config of gRPC, in JSON, with timeouts, retries and hedging for each method
    #[arg(long, value_name = "FILE")]
    service_config: Option<std::path::PathBuf>,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl Proxy {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let policy = self.policy()?;
        let remote = self.target.open().await?;
        let result = self.serve(&remote, policy, output).await;
        remote.close().await;
        result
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
        self.check_loop(remote)?;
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
        let server = GrpcServer::with_config(router, config)
            .max_unread_bytes(self.buffer.max_buffer_bytes)
            .web(origins)
            .connect_protocol_with(move || schema.clone().get());
        let server = server
            .bind(self.listen)
            .await
            .map_err(|error| Error::usage(format!("cannot listen: {error} (--listen)")))?;

        upstream::check(remote).await;
        let mut signals = signals()?;
        let url = format!("http://{}", server.local_addr().unwrap_or(self.listen));
        output.result(&json!({ "url": url }), [&url])?;
        output.hint("Forwarding gRPC, gRPC-Web and Connect calls until Ctrl-C.");
        if !self.listen.ip().is_loopback() {
            tracing::warn!(
                "other machines can call the target through this port, without encryption"
            );
        }
        signals.next().await;
        tokio::select! {
            () = server.shutdown(SHUTDOWN_GRACE) => {}
            () = signals.next() => {}
        }
        Ok(())
    }

    fn check_loop(&self, remote: &Remote) -> Result<()> {
        let own = self.listen.ip();
        let is_own = |it: SocketAddr| {
            it.ip() == own
                || it.ip().is_unspecified()
                || own.is_unspecified() && it.ip().is_loopback()
        };
        if let Transport::Grpc(channel) = &remote.0
            && let peer = channel.peer()
            && !peer.is_local()
            && peer.port() == self.listen.port()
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
