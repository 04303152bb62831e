//! The stacks of `peers calls` and `peers all`, and the workloads that each of them runs.

use futures_util::future::BoxFuture;

use super::{
    blixard::{OursGrpc, OursIroh, OursMemory, Served, raft},
    external,
    irpc::Irpc,
    pair::Pair,
    raw::{IrohHeaders, IrohInline, IrohStreams, IrohTasks, Tls, bare_h2},
    tarpc::Tarpc,
    tonic::Tonic,
    unix::Unix,
};
use crate::{
    Outcome,
    driver::{Turn, process},
    net::Net,
    workloads::{self, Kind, Stack, Work},
};

/// Stack that can be selected.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    /// Name on the command line and in the results.
    pub name: &'static str,
    /// Description for users.
    pub about: &'static str,
    /// Whether the stack supports streams.
    streams: bool,
    /// Whether the stack uses a network.
    network: bool,
    /// Workloads for which the stack is intended. `None` for all workloads.
    only: Option<&'static [&'static str]>,
    /// Runs the server alone, if the stack is also measured in two processes. Takes whether it has layers.
    pub serve: Option<fn(bool) -> Outcome<()>>,
    /// Opens the connections of a workload. Takes the address of a server in another process.
    pub prepare: fn(Net, Kind, Option<String>) -> BoxFuture<'static, Outcome<Turn>>,
}

impl Entry {
    /// Returns the stack with this name.
    pub(crate) fn named(name: &str) -> Outcome<&'static Self> {
        let found = STACKS.iter().find(|stack| stack.name == name);
        found.ok_or_else(|| format!("unknown stack {name}; see `peers list`").into())
    }

    /// Returns whether the stack can run this workload.
    pub(crate) fn does(&self, work: &Work) -> bool {
        if work.is_main() {
            return work.stacks.contains(&self.name);
        }
        let is_intended = self.only.is_none_or(|it| it.contains(&work.name));
        if !is_intended
            || work.is_apart() && self.serve.is_none()
            || work.kind.streams() && !self.streams
        {
            return false;
        }
        // Without a network there is nothing to batch, to saturate or to connect.
        let alone = matches!(
            work.kind,
            Kind::Echo {
                connections: 1,
                callers: 1,
                ..
            }
        );
        self.network || alone && !work.link || work.kind.streams()
    }
}

/// All stacks, in the order of the tables.
pub(crate) const STACKS: &[Entry] = &[
    named(separable::<Served<false, true>>(
        "served-iroh",
        "blixard-rpc, iroh",
    )),
    named(separable::<Served<true, true>>(
        "served-grpc-tls",
        "blixard-rpc, gRPC with TLS",
    )),
    named(separable::<Served<true, false>>(
        "served-grpc",
        "blixard-rpc, gRPC, plain TCP",
    )),
    separable::<OursIroh<0>>("ours-iroh", "blixard-rpc over iroh, no pool"),
    Entry {
        only: Some(&["unary-64"]),
        ..entry::<OursIroh<99>>(
            "ours-iroh-100",
            "blixard-rpc over iroh, 100 services in the router",
        )
    },
    Entry {
        only: Some(&["unary-1", "unary-64", "unary-256"]),
        ..entry::<OursIroh<0, true>>("ours-iroh-pool", "blixard-rpc over iroh, through a pool")
    },
    separable::<OursGrpc<false>>("ours-grpc", "blixard-rpc over gRPC, no pool"),
    entry::<OursGrpc<true>>("ours-grpc-tls", "the same with TLS"),
    Entry {
        network: false,
        ..entry::<OursMemory>("ours-memory", "blixard-rpc in memory")
    },
    Entry {
        streams: false,
        ..separable::<IrohInline>("iroh-inline", "raw iroh frames, no RPC")
    },
    Entry {
        only: Some(&["unary-64", "unary-256"]),
        ..entry::<IrohHeaders>("iroh-headers", "the same with 24-byte headers")
    },
    Entry {
        streams: false,
        ..entry::<IrohTasks>("iroh-tasks", "raw iroh, coalesced, a task a call")
    },
    entry::<IrohStreams<false>>("iroh-streams", "raw iroh, a stream a call"),
    Entry {
        only: Some(&["items", "collect"]),
        ..entry::<IrohStreams<true>>("iroh-owned", "the same with an owned value for each item")
    },
    separable::<Irpc<false>>("irpc", "irpc over iroh"),
    separable::<Irpc<true>>("irpc-tuned", "irpc with our QUIC settings"),
    separable::<Tonic<false>>("tonic", "tonic, plain TCP"),
    separable::<Tonic<true>>("tonic-tls", "tonic, TLS"),
    Entry {
        only: Some(PAIRED),
        ..separable::<Pair<Tonic<false>, OursGrpc<false>>>(
            "tonic-to-ours",
            "tonic's client, our server",
        )
    },
    Entry {
        only: Some(PAIRED),
        ..separable::<Pair<OursGrpc<false>, Tonic<false>>>(
            "ours-to-tonic",
            "our client, tonic's server",
        )
    },
    Entry {
        only: Some(PAIRED_WITH_TLS),
        ..entry::<Pair<Tonic<true>, OursGrpc<true>>>(
            "tonic-to-ours-tls",
            "tonic's client, our server, TLS",
        )
    },
    Entry {
        only: Some(PAIRED_WITH_TLS),
        ..entry::<Pair<OursGrpc<true>, Tonic<true>>>(
            "ours-to-tonic-tls",
            "our client, tonic's server, TLS",
        )
    },
    Entry {
        streams: false,
        ..separable::<Tarpc>("tarpc", "tarpc, plain TCP")
    },
    Entry {
        streams: false,
        ..entry::<Tls>("tls", "raw TLS, coalesced, answered inline")
    },
    named(separable::<Unix<Served<true, false>>>(
        "served-unix",
        "blixard-rpc, Unix socket",
    )),
    named(separable::<Unix<Tonic<false>>>(
        "tonic-unix",
        "tonic, Unix socket",
    )),
    named(separable::<Unix<Tarpc>>("tarpc-unix", "tarpc, Unix socket")),
    raft::<false>("raft-iroh", "Raft transport over iroh"),
    raft::<true>("raft-grpc", "Raft transport over gRPC with TLS"),
    rival("bare-h2", "bare h2, no gRPC", |_| process::serve(bare_h2())),
    rival("ntex-grpc", "ntex-grpc", |_| external::serve("ntex-grpc")),
    rival("grpc-cpp", "gRPC C++", |_| external::serve("grpc-cpp")),
    rival("pajamax", "pajamax (synchronous, unary)", |_| {
        external::serve("pajamax")
    }),
];

/// Workloads of the stacks whose client and server differ.
const PAIRED: &[&str] = &[
    "unary-1",
    "unary-64",
    "unary-256",
    "upload",
    "download",
    "items",
    "collect",
    "unary-4",
    "connections-1",
    "apart-1",
    "apart-4",
];

/// The part of [`PAIRED`] that also runs with TLS.
const PAIRED_WITH_TLS: &[&str] = &[
    "unary-1", "unary-4", "unary-64", "upload", "download", "items", "collect",
];

/// Returns a server of `benches/rivals` with tonic's client.
const fn rival(name: &'static str, about: &'static str, serve: fn(bool) -> Outcome<()>) -> Entry {
    Entry {
        serve: Some(serve),
        ..named(entry::<Tonic<false>>(name, about))
    }
}

const fn raft<const GRPC: bool>(name: &'static str, about: &'static str) -> Entry {
    Entry {
        name,
        about,
        streams: false,
        network: true,
        only: Some(&[]),
        serve: Some(|_| process::serve(raft::follower(GRPC))),
        prepare: |_, _, follower| Box::pin(raft::beside_snapshots(follower)),
    }
}

/// Restricts a stack to the workloads that name it.
const fn named(entry: Entry) -> Entry {
    Entry {
        only: Some(&[]),
        ..entry
    }
}

const fn separable<S: Stack>(name: &'static str, about: &'static str) -> Entry {
    Entry {
        serve: Some(serve::<S>),
        ..entry::<S>(name, about)
    }
}

const fn entry<S: Stack>(name: &'static str, about: &'static str) -> Entry {
    Entry {
        name,
        about,
        streams: true,
        network: true,
        only: None,
        serve: None,
        prepare: |net, kind, server| {
            Box::pin(async move {
                let mut stack = S::start(net).await?;
                if let Some(server) = server {
                    stack.redirect(&server)?;
                }
                workloads::prepare(stack, kind).await
            })
        },
    }
}

/// Runs the process of a server.
fn serve<S: Stack>(layers: bool) -> Outcome<()> {
    process::serve(async {
        let stack = if layers {
            S::start_layered(Net::LOOPBACK).await?
        } else {
            S::start(Net::LOOPBACK).await?
        };
        Ok((stack.address()?, stack))
    })
}
