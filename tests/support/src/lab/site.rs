//! [`Site`]: a host behind a router.

use std::{
    ops::Deref,
    sync::atomic::{AtomicU8, Ordering},
};

use super::{
    Host, run,
    wire::{Link, Wire},
};

/// Translation of addresses by a router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nat {
    /// The host has a public address.
    None,
    /// The host has a private address, which all sites reach without translation.
    Vpn,
    /// A socket has the same public port for all its peers. Only answers come in.
    Cone,
    /// A socket has another public port for each peer.
    Symmetric,
}

/// A host with the device `eth0` and the address `NETWORK.2`, whose router has the address `NETWORK.1`. Dereferences to the host.
#[derive(Debug)]
pub struct Site {
    /// First three numbers of the addresses in the network of the host, which is a /24.
    pub network: String,
    /// The router. Its devices are `lan` and `wan`.
    pub router: Host,
    host: Host,
    wire: Wire,
}

impl Site {
    /// Creates a site whose router has this link to the internet.
    ///
    /// # Panics
    /// If the process is not in a lab.
    #[must_use]
    pub fn new(nat: Nat, link: Link) -> Self {
        static SITES: AtomicU8 = AtomicU8::new(1);
        let n = SITES.fetch_add(1, Ordering::Relaxed);
        // 198.18.0.0/15 is reserved for benchmarks.
        let public = format!("198.18.{n}");
        let network = match nat {
            Nat::None => format!("198.19.{n}"),
            Nat::Vpn | Nat::Cone | Nat::Symmetric => format!("192.168.{n}"),
        };
        let (host, router) = (
            Host::new(format!("host{n}")),
            Host::new(format!("router{n}")),
        );
        let (wire, [near, far]) = Wire::between(link).expect("the lab has TUN devices");
        run(&format!(
            "ip link set {near} name site{n} up; ip address add {public}.1/24 dev site{n}
             ip link set {far} netns router{n} name wan up"
        ));
        router.run(&format!(
            "echo 1 >/proc/sys/net/ipv4/ip_forward
             ip address add {public}.2/24 dev wan; ip route add default via {public}.1
             ip link add lan up type veth peer eth0 netns host{n}; ip address add {network}.1/24 dev lan
             nft 'add table lab; add chain lab passing {{ type filter hook forward priority 0; }}'"
        ));
        host.run(&format!(
            "ip link set eth0 up; ip address add {network}.2/24 dev eth0; ip route add default via {network}.1"
        ));
        if matches!(nat, Nat::None | Nat::Vpn) {
            run(&format!("ip route add {network}.0/24 via {public}.2"));
        } else {
            let ports = if nat == Nat::Cone { "" } else { "fully-random" };
            // A packet that the router accepted for itself would occupy the port that its sender tries to reach.
            router.run(&format!(
                "nft 'add chain lab leaving {{ type nat hook postrouting priority srcnat; }}
                      add rule lab leaving oif wan masquerade {ports}
                      add chain lab arriving {{ type filter hook input priority 0; policy drop; }}'"
            ));
        }
        Self {
            network,
            router,
            host,
            wire,
        }
    }

    /// Creates a site with a public address and an ideal link.
    #[must_use]
    pub fn public() -> Self {
        Self::new(Nat::None, Link::default())
    }

    /// Returns the address of the host.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}.2", self.network)
    }

    /// Changes the link of the router.
    pub fn set_link(&self, link: Link) {
        self.wire.set(link);
    }

    /// Makes the router drop the packets that match this expression of nftables. An empty one matches all.
    pub fn block(&self, packets: &str) {
        self.router
            .run(&format!("nft 'add rule lab passing {packets} drop'"));
    }

    /// Undoes every [`block`](Self::block).
    pub fn heal(&self) {
        self.router.run("nft flush chain lab passing");
    }
}

impl Deref for Site {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}
