//! The text of an `EndpointAddr` in a message: a ticket of iroh.
//!
//! A ticket omits the scope and the flow label of IPv6 addresses. If an address has either, all IPv6
//! addresses follow the content of the ticket once more. Readers of tickets ignore bytes after the content.

use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};

use data_encoding::BASE32_NOPAD;
use iroh::{EndpointAddr, TransportAddr};
use iroh_tickets::{Ticket as _, endpoint::EndpointTicket};

/// Address, port, flow label and scope.
type Complete = (Ipv6Addr, u16, u32, u32);

pub(super) fn write(address: &EndpointAddr) -> String {
    let complete: Vec<Complete> = (address.addrs.iter().filter_map(ipv6))
        .map(|it| (*it.ip(), it.port(), it.flowinfo(), it.scope_id()))
        .collect();
    let plain = complete.iter().map(|it| (it.0, it.1, 0, 0));
    let mut bytes = EndpointTicket::new(with_ipv6(address.clone(), plain.clone())).encode_bytes();
    if !plain.eq(complete.iter().copied()) {
        bytes.extend(postcard::to_vec(&complete).expect("postcard encodes all numbers"));
    }
    EndpointTicket::KIND.to_owned() + &BASE32_NOPAD.encode(&bytes).to_ascii_lowercase()
}

pub(super) fn read(text: &str) -> Option<EndpointAddr> {
    let digits = text
        .strip_prefix(EndpointTicket::KIND)?
        .to_ascii_uppercase();
    let bytes = BASE32_NOPAD.decode(digits.as_bytes()).ok()?;
    let ticket = EndpointTicket::decode_bytes(&bytes).ok()?;
    let rest = bytes.strip_prefix(&ticket.encode_bytes()[..]);
    Some(match rest.map(postcard::from_bytes::<Vec<Complete>>) {
        Some(Ok(complete)) => with_ipv6(ticket.into(), complete.into_iter()),
        _ => ticket.into(),
    })
}

/// Replaces the IPv6 addresses.
fn with_ipv6(mut address: EndpointAddr, all: impl Iterator<Item = Complete>) -> EndpointAddr {
    address.addrs.retain(|it| ipv6(it).is_none());
    let all = all.map(|(ip, port, flow, scope)| SocketAddrV6::new(ip, port, flow, scope));
    address
        .addrs
        .extend(all.map(|it| TransportAddr::Ip(it.into())));
    address
}

const fn ipv6(address: &TransportAddr) -> Option<&SocketAddrV6> {
    match address {
        TransportAddr::Ip(SocketAddr::V6(address)) => Some(address),
        _ => None,
    }
}
