//! [`Mdns`]: sends and caches announcements, in the format of iroh's lookup for multicast DNS.

use std::{
    collections::{BTreeSet, HashMap},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use data_encoding::BASE32_NOPAD;
use iroh::{
    EndpointAddr, EndpointId,
    address_lookup::{EndpointData, EndpointInfo},
};
use netdev::Interface;
use swarm_discovery::{Discoverer, DropGuard, IpClass, Peer};
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    task::spawn_blocking,
    time::{MissedTickBehavior, interval, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    message::{Result, Status},
    platform::text::{LogLimiter, warn},
};

/// Estimated memory of the cached announcements, enough for about 10,000 servers. Beyond it, the cache is
/// emptied, and fills again with the servers that still announce themselves.
pub(super) const MAX_CACHE_BYTES: usize = 32 << 20;

#[derive(Debug)]
pub(super) struct Mdns {
    pub(super) cache: watch::Receiver<Cache>,
    pub(super) announced: watch::Sender<EndpointData>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    pub(super) servers: HashMap<EndpointId, EndpointInfo>,
    /// Number of times that the cache was emptied.
    pub(super) generation: u64,
}

impl Mdns {
    pub(super) fn start(key: EndpointId) -> Result<Self> {
        let ((servers, cache), (announced, mut own)) = (
            watch::channel(Cache::default()),
            watch::channel(EndpointData::default()),
        );
        let (mut library, mut full) = listen(key, &servers)?;
        let task = tokio::spawn(async move {
            let warnings = LogLimiter::<60, 1>::new();
            let (mut joined, mut scans) = (BTreeSet::new(), interval(SCAN_INTERVAL));
            scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    _ = scans.tick() => {
                        join_interfaces(&library, &mut joined).await;
                        continue;
                    }
                    Ok(()) = own.changed() => {}
                    () = full.notified() => {
                        if warnings.permit().is_some() {
                            warn("the announcements on the local network exceed `MAX_CACHE_BYTES`; \
                                  stop the host that floods it, or connect with tickets");
                        }
                        // The library has a table without a limit, which only its end frees.
                        drop(library);
                        (library, full) = restart(key, &servers).await;
                        joined.clear();
                        scans.reset_immediately();
                    }
                }
                let data = own.borrow_and_update().clone();
                announce(&library, &data, &interfaces().await);
            }
        });
        Ok(Self {
            cache,
            announced,
            _task: AbortOnDropHandle::new(task),
        })
    }

    pub(super) async fn changed(&mut self) {
        // The task of this value owns the sender.
        let _ = self.cache.changed().await;
    }
}

async fn restart(key: EndpointId, cache: &watch::Sender<Cache>) -> (DropGuard, Arc<Notify>) {
    loop {
        sleep(Duration::from_secs(1)).await;
        cache.send_modify(|it| {
            *it = Cache {
                servers: HashMap::new(),
                generation: it.generation + 1,
            }
        });
        if let Ok(started) = listen(key, cache) {
            return started;
        }
    }
}

/// Starts the library. The second value is notified when its table is full.
fn listen(key: EndpointId, cache: &watch::Sender<Cache>) -> Result<(DropGuard, Arc<Notify>)> {
    let (cache, full) = (cache.clone(), Arc::new(Notify::new()));
    let (on_full, mut sizes, mut total_bytes) = (Arc::clone(&full), HashMap::new(), 0);
    let heard = move |name: &str, peer: &Peer| {
        // The library also keeps the names that are no keys.
        total_bytes -= sizes.remove(name).unwrap_or(0);
        if !peer.is_expiry() {
            let bytes = 3000 + 64 * peer.addrs().len() + 128 * peer.txt_attributes().count();
            if total_bytes + bytes > MAX_CACHE_BYTES {
                return on_full.notify_one();
            }
            total_bytes += bytes;
            sizes.insert(name.to_owned(), bytes);
        }
        let Some(other) = name.parse::<EndpointId>().ok().filter(|it| *it != key) else {
            return;
        };
        let address = peer
            .addrs()
            .iter()
            .map(|it| SocketAddr::from(*it))
            .fold(other.into(), EndpointAddr::with_ip_addr);
        let info = EndpointInfo::from(address).with_user_data(
            peer.txt_attribute(USER_DATA)
                .flatten()
                .and_then(|it| it.parse().ok()),
        );
        cache.send_if_modified(|cache| {
            if peer.is_expiry() {
                return cache.servers.remove(&other).is_some();
            }
            cache.servers.insert(other, info.clone()) != Some(info)
        });
    };
    let name = BASE32_NOPAD.encode(key.as_bytes()).to_ascii_lowercase();
    let library = Discoverer::new_interactive("blixard".to_owned(), name)
        .with_ip_class(IpClass::Auto)
        .with_callback(heard);
    let library = library.spawn(&Handle::current()).map_err(|error| {
        Status::unavailable(format!(
            "cannot use multicast DNS, which needs a network and UDP port \
             5353: {error}"
        ))
        .with_source(error)
    })?;
    Ok((library, full))
}

/// Tells the library about all interfaces with multicast. It would use only that of the default route, which a VPN takes over.
async fn join_interfaces(library: &DropGuard, joined: &mut BTreeSet<Ipv4Addr>) {
    let interfaces = interfaces().await;
    let usable = interfaces
        .iter()
        .filter(|it| it.is_up() && it.is_multicast());
    let current = BTreeSet::from_iter(usable.filter_map(|it| Some(it.ipv4.first()?.addr())));
    joined
        .difference(&current)
        .for_each(|it| library.remove_interface_v4(*it));
    current
        .difference(joined)
        .for_each(|it| library.add_interface_v4(*it));
    *joined = current;
}

async fn interfaces() -> Vec<Interface> {
    spawn_blocking(|| netdev::interfaces().collect())
        .await
        .unwrap_or_default()
}

fn announce(library: &DropGuard, own: &EndpointData, interfaces: &[Interface]) {
    library.remove_all();
    let addresses = announced(own.ip_addrs().copied().collect(), interfaces);
    for same in addresses.chunk_by(|one, other| one.port() == other.port()) {
        library.add(same[0].port(), same.iter().map(|it| it.ip()).collect());
    }
    if let Some(text) = own.user_data() {
        // Fails only for a longer text than the list of services can be.
        let _ = library.set_txt_attribute(USER_DATA.to_owned(), Some(text.to_string()));
    }
}

/// Returns the addresses that fit into an announcement, by their ports.
fn announced(mut addresses: Vec<SocketAddr>, interfaces: &[Interface]) -> Vec<SocketAddr> {
    // The first address of each interface and family precedes all second ones, and the interface of the default route precedes the others.
    addresses.sort_by_cached_key(|address| {
        let rank = interfaces.iter().find_map(|interface| {
            let mut same_family = interface
                .ip_addrs()
                .into_iter()
                .filter(|ip| ip.is_ipv4() == address.is_ipv4());
            Some((
                same_family.position(|ip| ip == address.ip())?,
                !interface.default,
                !interface.is_physical(),
            ))
        });
        (rank.is_none(), rank, address.is_ipv6())
    });
    addresses.truncate(MAX_ADDRESSES);
    addresses.sort_by_key(|it| it.port());
    addresses
}

/// Maximum number of announced addresses. An announcement must fit into one packet (RFC 6762, section 17), and the library reads
/// 1472 bytes of it.
const MAX_ADDRESSES: usize = 16;

const USER_DATA: &str = "user-data";
/// Time after which a new interface is used.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_one_interface_do_not_crowd_out_another() {
        let interface = |net: u8, count: u8| Interface {
            ipv4: (1..=count)
                .map(|host| format!("10.{net}.0.{host}/24").parse().unwrap())
                .collect(),
            ..Interface::dummy()
        };
        let interfaces = [interface(1, 200), interface(2, 1)];
        let all = Vec::from_iter(
            interfaces
                .iter()
                .flat_map(Interface::ip_addrs)
                .map(|ip| (ip, 7).into()),
        );
        let chosen = announced(all.clone(), &interfaces);
        assert_eq!(chosen.len(), MAX_ADDRESSES);
        assert!(chosen.contains(&all[0]) && chosen.contains(&all[200]));
    }
}
