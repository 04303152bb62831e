//! `node repair addresses`.

use std::{
    net::{SocketAddr, UdpSocket},
    path::Path,
};

use blixard_rpc::internal::small_file;
use toml_edit::{DocumentMut, Item, Table, Value, value};

use super::{
    super::{
        files::{read_members, write_members},
        host_address::{Host, Hosts, parse_hosts, resolve},
    },
    edit::{keep_copy, load, recorded_members, replace},
};
use crate::{Failure, config::NodeConfig, output::say};

pub(super) fn run(path: &Path, arguments: &[String]) -> Result<(), Failure> {
    let hosts = parse_hosts(arguments, resolve)?;
    if path.is_dir() {
        of_client(path, &hosts)?
    } else {
        of_node(path, &hosts)?
    }
    say!(
        "{} has the new addresses. Run this command for the file of every node and the folder of every client, and start or restart the nodes. Then:",
        path.display()
    );
    for (id, host) in hosts {
        say!("  blixard member address {id} --host {}", host.name);
    }
    Ok(())
}

fn of_client(folder: &Path, hosts: &Hosts) -> Result<(), Failure> {
    let old = read_members(folder)?;
    // The folder learns further members from the cluster.
    if old.iter().all(|it| !hosts.contains_key(&it.id)) {
        let known = Vec::from_iter(old.iter().map(|it| it.id));
        return Err(
            format!("the folder knows only the nodes {known:?}; nothing was changed").into(),
        );
    }
    let mut members = old.clone();
    for it in &mut members {
        if let Some(host) = hosts.get(&it.id) {
            it.iroh = host.socket(&it.iroh).unwrap_or_default();
            it.grpc = host.url(&it.grpc).unwrap_or_default();
        }
    }
    if members != old {
        keep_copy(&folder.join("members"))?;
        write_members(folder, &members)?;
    }
    Ok(())
}

fn of_node(file: &Path, hosts: &Hosts) -> Result<(), Failure> {
    let config = load(file)?;
    // The node may have never run, or have lost its data.
    let recorded = if config.node.data.join("raft").exists() {
        recorded_members(&config)
    } else {
        Ok(Vec::new())
    };
    let hint = if recorded.is_err() {
        ", and its data cannot be read: stop the node"
    } else {
        ""
    };
    let recorded = recorded.unwrap_or_default();
    let mut document: DocumentMut = small_file::read_to_string(file)?.parse()?;
    let mut tables = std::mem::take(&mut document["members"])
        .into_array_of_tables()
        .unwrap_or_default();
    for (id, host) in hosts {
        // The file lacks the members that have joined later, and may have the key of a predecessor.
        let member = recorded
            .iter()
            .chain(&config.members)
            .find(|it| it.id == *id);
        let member = member
            .ok_or_else(|| format!("this node knows no member {id}{hint}; nothing was changed"))?;
        let number = i64::try_from(*id)?;
        if config.members.iter().all(|it| it.id != *id) {
            tables.push(Table::from_iter([("id", value(number))]));
        }
        for table in tables
            .iter_mut()
            .filter(|it| it["id"].as_integer() == Some(number))
        {
            set(&mut table["key"], Some(member.key.to_string()));
            set(
                &mut table["iroh"],
                member.iroh.and_then(|it| host.socket(&it.to_string())),
            );
            set(
                &mut table["grpc"],
                member.grpc.as_ref().and_then(|it| host.url(it)),
            );
        }
    }
    document["members"] = Item::ArrayOfTables(tables);
    if let Some(host) = hosts.get(&config.node.id) {
        listen_at(&mut document, &config, host);
    }
    replace(file, &document.to_string(), |draft| {
        NodeConfig::load(draft).map(drop)
    })
}

/// Moves the sockets that are bound to the node's old address, or to one that the host has lost.
fn listen_at(document: &mut DocumentMut, config: &NodeConfig, host: &Host) {
    let me = config.own_member();
    let old = me.and_then(|it| it.iroh).map(|it| it.ip());
    for (section, key) in [("iroh", "bind"), ("grpc", "listen"), ("node", "metrics")] {
        let bound = document
            .get(section)
            .and_then(|it| it.get(key)?.as_str()?.parse::<SocketAddr>().ok());
        let moves = |it: &SocketAddr| {
            // The status page needs no login, so it stays private.
            let is_private = key == "metrics" && it.ip().is_loopback();
            !is_private && (Some(it.ip()) == old || UdpSocket::bind((it.ip(), 0)).is_err())
        };
        if let Some(bound) = bound.filter(moves) {
            set(&mut document[section][key], host.socket(&bound.to_string()));
        }
    }
}

/// Sets a text, and keeps the comment beside it.
fn set(item: &mut Item, text: Option<String>) {
    if let Some(mut new) = text.map(Value::from) {
        *new.decor_mut() = item
            .as_value()
            .map(|it| it.decor().clone())
            .unwrap_or_default();
        *item = Item::Value(new);
    }
}
