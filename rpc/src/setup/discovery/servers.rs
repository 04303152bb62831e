//! Lists the servers that announce themselves, and finds their addresses.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use iroh::{
    EndpointAddr, EndpointId, SecretKey,
    address_lookup::{self, AddressLookup, EndpointData, EndpointInfo, Item},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    mdns::Mdns,
    services::{MORE, list, parse},
};
use crate::{
    call::connection::Events,
    message::Result,
    platform::text::{LogLimiter, warn},
    server::Router,
    transport::iroh::IrohPeer,
};

/// Watches the servers that [announce](crate::setup::Serve::announce) themselves. Each event is the
/// whole list, ordered by key. The first event comes when the first server is found.
///
/// `accept` decides which keys are listed. Being on the same network proves nothing, so compare the
/// key with those that you trust. Malformed announcements are left out with a warning, and so are
/// servers beyond 4096.
///
/// # Errors
/// Returns `UNAVAILABLE` if this host cannot use multicast.
pub async fn discover(
    mut accept: impl FnMut(EndpointId) -> bool + Send + 'static,
) -> Result<Events<Vec<Announcement>>> {
    let mut mdns = Mdns::start(SecretKey::generate().public())?;
    let (servers, changes) = watch::channel(BTreeMap::new());
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        let warnings = LogLimiter::<60, 10>::new();
        // The generation of the cache and the time at which it last had each listed server.
        let (mut cached, mut before) = (HashMap::new(), HashMap::new());
        loop {
            let (heard, generation) = {
                let cache = mdns.cache.borrow_and_update();
                (cache.servers.clone(), cache.generation)
            };
            let mut list = servers.borrow().clone();
            for info in heard
                .values()
                .filter(|it| before.get(&it.endpoint_id) != Some(*it) && accept(it.endpoint_id))
            {
                if let Err(why) = add(&mut list, info)
                    && warnings.permit().is_some()
                {
                    warn(&format!(
                        "ignored the announcement of {}: {why}",
                        info.endpoint_id
                    ));
                }
            }
            cached.extend(
                list.keys()
                    .filter(|it| heard.contains_key(*it))
                    .map(|it| (*it, (generation, Instant::now()))),
            );
            cached.retain(|key, (then, at)| {
                heard.contains_key(key) || *then < generation && at.elapsed() < KEPT_AFTER_FLOOD
            });
            list.retain(|key, _| cached.contains_key(key));
            servers.send_if_modified(|it| std::mem::replace(it, list) != *it);
            before = heard;
            sleep(UPDATE_INTERVAL).await;
            let _ = timeout(KEPT_AFTER_FLOOD / 10, mdns.changed()).await;
        }
    }));
    let lists = stream::unfold((changes, task), |(mut changes, task)| async move {
        changes.changed().await.ok()?;
        let servers = changes.borrow_and_update().values().cloned().collect();
        Some((servers, (changes, task)))
    });
    Ok(Events::new(lists))
}

/// Maximum number of servers that [`discover`] lists.
pub(super) const MAX_SERVERS: usize = 4096;

/// A server on the local network. It is displayed as its ticket, so `connect` and `Group` accept it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Announcement {
    /// Key and addresses.
    pub peer: IrohPeer,
    /// Full names of the services, as far as they fit into 240 bytes.
    pub services: Vec<String>,
    /// Whether the server has further services. Its reflection lists them all.
    pub has_more: bool,
}

impl fmt::Display for Announcement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.peer.ticket())
    }
}

fn add(
    servers: &mut BTreeMap<EndpointId, Announcement>,
    info: &EndpointInfo,
) -> Result<(), String> {
    if servers.len() >= MAX_SERVERS && !servers.contains_key(&info.endpoint_id) {
        return Err(format!(
            "{MAX_SERVERS} servers are listed (`MAX_SERVERS`); accept fewer keys"
        ));
    }
    // The first packet of a server can lack the services.
    let text = info.user_data().map_or(MORE, AsRef::as_ref);
    let (services, has_more) = parse(text).ok_or("its list of services is malformed")?;
    let server = Announcement {
        peer: direct_address(info).into(),
        services,
        has_more,
    };
    // A ticket without addresses would make the client ask a public service.
    if server.peer.address().is_empty() {
        return Err("it has no address".to_owned());
    }
    servers.insert(info.endpoint_id, server);
    Ok(())
}

fn direct_address(info: &EndpointInfo) -> EndpointAddr {
    let addresses = info.ip_addrs().copied();
    addresses.fold(info.endpoint_id.into(), EndpointAddr::with_ip_addr)
}

/// Finds the addresses of keys on the local network, and optionally announces a server.
#[derive(Debug)]
pub(crate) struct Lookup {
    mdns: Mdns,
    services: Option<String>,
}

impl Lookup {
    pub(crate) fn new(key: EndpointId, announced: Option<&Router>) -> Result<Self> {
        let mdns = Mdns::start(key)?;
        let services = announced.map(|router| list(router.names()));
        Ok(Self { mdns, services })
    }
}

impl AddressLookup for Lookup {
    /// The services are added here, because the endpoint would also publish them to other lookups.
    fn publish(&self, data: &EndpointData) {
        let addresses: std::collections::BTreeSet<_> = data.ip_addrs().copied().collect();
        let mut data = EndpointData::from(addresses);
        data.set_user_data(self.services.as_ref().and_then(|it| it.parse().ok()));
        if self.services.is_some() {
            self.mdns.announced.send_replace(data);
        }
    }

    fn resolve(
        &self,
        key: EndpointId,
    ) -> Option<BoxStream<'static, Result<Item, address_lookup::Error>>> {
        let found = stream::unfold(
            (self.mdns.cache.clone(), None),
            move |(mut cache, last): (_, Option<EndpointInfo>)| async move {
                let info = cache
                    .wait_for(|it| {
                        it.servers
                            .get(&key)
                            .is_some_and(|it| Some(it) != last.as_ref())
                    })
                    .await
                    .ok()?
                    .servers[&key]
                    .clone();
                Some((
                    Ok(Item::new(direct_address(&info).into(), "mdns", None)),
                    (cache, Some(info)),
                ))
            },
        );
        Some(found.take_until(sleep(LOOKUP_TIME)).boxed())
    }
}

const LOOKUP_TIME: Duration = Duration::from_secs(10);

/// Minimum time between two lists. Each takes a pass over the whole cache.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a server stays listed after a flood has emptied the cache.
const KEPT_AFTER_FLOOD: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    fn announced(services: &str) -> EndpointInfo {
        let address = EndpointAddr::new(SecretKey::generate().public())
            .with_ip_addr(([127, 0, 0, 1], 1).into())
            .with_relay_url("https://relay.invalid".parse().unwrap());
        EndpointInfo::from(address).with_user_data(services.parse().ok())
    }

    fn read(services: &str) -> Result<Announcement, String> {
        let mut servers = BTreeMap::new();
        add(&mut servers, &announced(services)).map(|()| servers.pop_first().unwrap().1)
    }

    #[test]
    fn a_long_list_is_cut_between_names_and_relays_are_left_out() {
        let names: Vec<_> = (10..99).map(|it| format!("demo.v1.S{it}")).collect();
        for (count, listed) in [(0, 0), (2, 2), (20, 20), (21, 20)] {
            let server = read(&list(names[..count].iter().map(String::as_str))).unwrap();
            assert_eq!(server.services, names[..listed]);
            assert_eq!(server.has_more, listed < count);
            assert_eq!(server.peer.address().relay_urls().count(), 0);
        }
    }

    #[test]
    fn malformed_lists_are_refused() {
        for services in [",", "a,,b", "a b,", "\u{1b}[2J,", "a\n,", "++"] {
            assert!(
                read(services).unwrap_err().contains("malformed"),
                "{services:?}"
            );
        }
    }

    #[test]
    fn a_full_list_takes_only_updates() {
        let (mut servers, first) = (BTreeMap::new(), announced("a,"));
        add(&mut servers, &first).unwrap();
        for _ in 1..MAX_SERVERS {
            add(&mut servers, &announced("a,")).unwrap();
        }
        assert!(
            add(&mut servers, &announced("a,"))
                .unwrap_err()
                .contains("MAX_SERVERS")
        );
        add(&mut servers, &first).unwrap();
    }
}
