//! [`Settings`]: the configuration of all nodes of a scenario. The seed draws it, and a trial then moves the limits that it is about.

use std::time::Duration;

use blixard_rpc::{
    NetworkConfig, PoolConfig, Router,
    call::Encoding,
    middleware::{Deadline, Limit},
    testing::Simulation,
    transport::{
        grpc::{GrpcConfig, GrpcServer},
        iroh::{AcceptConfig, IrohServer, LivenessConfig},
    },
};

pub const MS: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct Settings {
    pub servers: usize,
    pub clients: usize,
    /// Limit for messages on the servers. Clients allow more.
    pub max_bytes: usize,
    pub has_logins: bool,
    /// Whether the login also begins a subscription.
    pub subscribes: bool,
    pub is_inspected: bool,
    /// Whether all hosts ping once a minute.
    pub is_quiet: bool,
    /// Whether each call waits up to 3 ms in a layer.
    pub has_slow_layer: bool,
    pub encoding: Option<Encoding>,
    pub grace: Duration,
    pub max_silence: Duration,
    pub pool: PoolConfig,
    /// Calls of one connection. With a low limit, a few calls fill it.
    pub max_calls: u32,
    /// Whether this is a mixed scenario. Each run of a server then draws its own `max_calls`.
    pub is_mixed: bool,
    pub server_calls: usize,
    pub peer_calls: usize,
    pub connections: usize,
    pub peer_connections: usize,
    pub inbound_bytes: usize,
    pub unread_bytes: usize,
    pub max_age: Option<Duration>,
    /// Layers of the servers.
    pub limit: Option<Limit>,
    pub deadline: Option<Deadline>,
}

impl Settings {
    pub fn draw(sim: &Simulation) -> Self {
        let one_in = |count| sim.random(0..count) == 0;
        Self {
            servers: 1,
            clients: 1,
            max_bytes: if one_in(2) { 100_000 } else { 1 << 20 },
            has_logins: one_in(2),
            subscribes: one_in(2),
            is_inspected: one_in(3),
            is_quiet: false,
            has_slow_layer: one_in(3),
            encoding: one_in(4).then(|| {
                if one_in(2) {
                    Encoding::Gzip
                } else {
                    Encoding::Zstd
                }
            }),
            grace: 5 * SECOND,
            max_silence: 75 * SECOND,
            pool: PoolConfig::default(),
            max_calls: if one_in(2) { 32 } else { 1024 },
            is_mixed: false,
            server_calls: 10_000,
            peer_calls: 10_000,
            connections: 1000,
            peer_connections: 16,
            inbound_bytes: 1 << 30,
            unread_bytes: 1 << 30,
            max_age: None,
            limit: one_in(4).then(|| Limit::new("wide", 10_000)),
            deadline: one_in(4).then(|| Deadline::at_most(3600 * SECOND)),
        }
    }

    pub fn network(&self) -> NetworkConfig {
        let liveness = LivenessConfig {
            interval: SECOND * if self.is_quiet { 60 } else { 1 },
            timeout: self.max_silence,
        };
        if liveness == LivenessConfig::default() {
            NetworkConfig::new()
        } else {
            NetworkConfig::new().liveness(liveness)
        }
    }

    pub fn iroh(&self, router: Router) -> IrohServer {
        let mut config = AcceptConfig {
            max_connections: self.connections,
            max_connections_per_peer: self.peer_connections,
            max_calls_per_peer: self.peer_calls,
            ..AcceptConfig::default()
        };
        config.connection.max_calls = self.max_calls;
        IrohServer::with_config(router, config)
            .max_calls(self.server_calls)
            .max_inbound_bytes(self.inbound_bytes)
            .max_unread_bytes(self.unread_bytes)
    }

    pub fn grpc(&self, router: Router) -> GrpcServer {
        let config = GrpcConfig {
            max_connections: self.connections,
            max_connections_per_address: self.peer_connections,
            max_calls: self.server_calls.min(self.peer_calls),
            // Clients keep one place for critical calls.
            max_calls_per_connection: self.max_calls + 1,
            max_inbound_bytes: self.inbound_bytes,
            ..GrpcConfig::default()
        };
        self.max_age.into_iter().fold(
            GrpcServer::with_config(router, config).max_unread_bytes(self.unread_bytes),
            GrpcServer::max_connection_age,
        )
    }
}
