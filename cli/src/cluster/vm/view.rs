//! `blixard vm ls`, `show` and `watch`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use blixard_node::control::{ControlClient, Fate, Placed};
use blixard_services::vm::{Vm, Vms as _, VmsClient};
use futures_util::future::try_join_all;

use super::machine::{MESSAGE, Machine, print_event, reason};
use crate::{
    cluster::{
        format::{age, print_list, size, to_json, word},
        nodes::{Answers, Nodes, of_node},
    },
    error::{Error, Exit, Result},
    output::table,
};

pub(super) async fn list(nodes: &Nodes) -> Result<()> {
    let nodes = &nodes.without_waiting();
    let lists = nodes.ask(async |channel| {
        let (vms, mut all, mut page) = (VmsClient::new(channel.clone()), Vec::new(), String::new());
        loop {
            let next = vms.list(page).await?;
            all.extend(next.vms);
            page = next.next_page;
            if page.is_empty() {
                all.extend(ControlClient::new(channel).all_unrecorded().await?);
                return Ok(all);
            }
        }
    });
    let (lists, known) = tokio::join!(lists, nodes.admin.machines(None));
    // The only selected node may be down while the others know its machines.
    let mut lists = match lists {
        Err(error) if known.is_ok() && error.exit == Exit::Unreachable => Answers::none(error.exit),
        lists => lists?,
    };
    add_unknown(nodes, &mut lists.found, known.unwrap_or_default()).await;
    let columns = ["NAME", "NODE", "STATE", "SINCE", "CPUS", "MEMORY", "REASON"];
    print_list(nodes.output, MESSAGE, &lists.found, columns, |node, vm| {
        [
            vm.name.clone(),
            node.to_string(),
            word(vm.state),
            age(vm.since),
            vm.spec.cpus.to_string(),
            size(vm.spec.memory_bytes),
            reason(vm),
        ]
    })?;
    lists.complete()
}

/// Adds the machines that the cluster knows, and for which no node answers.
async fn add_unknown(nodes: &Nodes, lists: &mut Vec<(u64, Vec<Vm>)>, mut known: Vec<Placed>) {
    let (mut names, mut listed) = (BTreeSet::new(), BTreeMap::new());
    for (node, vm) in lists
        .iter()
        .flat_map(|(node, all)| all.iter().map(|it| (*node, it)))
    {
        names.insert((node, vm.name.clone()));
        listed.insert(vm.uuid.clone(), (node, vm.migration.is_some()));
    }
    known.retain(|it| {
        nodes.is_selected(it.node)
            && (it.fate == Fate::Lost || !names.contains(&(it.node, it.vm.name.clone())))
    });
    // A node with a leader is about to report why it lacks a machine. Another one may have old data.
    for (node, _) in lists.iter() {
        let is_missed = |it: &Placed| it.node == *node && it.fate == Fate::Kept;
        if known.iter().any(is_missed) && nodes.admin.is_fit(nodes.channel(*node)).await {
            known.retain(|it| !is_missed(it));
        }
    }
    // Both nodes of an interrupted migration have a record of the machine.
    known.sort_by_key(|it| (it.fate != Fate::Kept, Reverse(it.vm.version)));
    for it in known {
        let moves = it.vm.migration.is_some();
        let twin = listed.get(&it.vm.uuid).filter(|_| !it.vm.uuid.is_empty());
        if twin.is_none_or(|twin| twin.0 != it.node && !twin.1 && !moves) {
            listed.insert(it.vm.uuid.clone(), (it.node, moves));
            lists.push((it.node, vec![it.into_unknown()]));
        }
    }
}

pub(super) async fn show(
    Machine {
        node,
        vm,
        vms,
        output,
    }: &Machine,
) -> Result<()> {
    let hardware = vms.get_hardware(vm.name.clone()).await?.hardware;
    let mut json = to_json(MESSAGE, *node, vm)?;
    let mut rows = vec![
        ("name", vm.name.clone()),
        ("uuid", vm.uuid.clone()),
        ("node", node.to_string()),
        ("state", format!("{} for {}", word(vm.state), age(vm.since))),
        ("desired", word(vm.desired)),
        ("reason", reason(vm)),
        ("cpus", vm.spec.cpus.to_string()),
        ("memory", size(vm.spec.memory_bytes)),
    ];
    let listeners = hardware.clone();
    let mut fields = to_json("vm.v1.Hardware", *node, &hardware)?;
    if let Some(fields) = fields.as_object_mut() {
        fields.remove("node");
    }
    json["hardware"] = fields;
    rows.extend([
        ("machine", hardware.machine_type),
        ("cpu model", hardware.cpu_model),
        ("network", word(hardware.network)),
        ("bridge", hardware.bridge),
        ("mac address", hardware.mac_address),
    ]);
    if let Some(boot) = vm.spec.kernel.clone() {
        rows.extend([
            ("kernel", boot.kernel),
            ("initrd", boot.initrd),
            ("append", boot.command_line),
        ]);
    }
    rows.extend(vm.spec.disks.iter().map(|it| {
        let kind = if it.base.is_empty() { "disk" } else { "image" };
        (
            kind,
            format!(
                "{}{:.12},{}{}",
                it.image,
                it.base,
                word(it.format),
                if it.read_only { ",ro" } else { "" }
            ),
        )
    }));
    rows.extend(vm.spec.ports.iter().map(|it| {
        let port = format!("{}:{}", listeners.listener(it.node_port), it.guest_port);
        ("port", port.trim_start_matches("127.0.0.1:").to_owned())
    }));
    rows.extend(
        vm.health_checks
            .first()
            .map(|_| ("health", word(vm.health))),
    );
    rows.extend(
        vm.recovery
            .as_ref()
            .map(|it| ("restarts", format!("{} of {}", vm.recoveries, it.attempts))),
    );
    rows.extend(
        vm.process
            .as_ref()
            .map(|it| ("process", it.pid.to_string())),
    );
    rows.extend(vm.migration.as_ref().map(|it| {
        (
            "migration",
            format!("{}, with node {}", word(it.phase), it.node),
        )
    }));
    let rows = rows
        .into_iter()
        .filter(|it| !it.1.is_empty())
        .map(|(name, value)| [name.to_owned(), value]);
    output.result(&json, table(rows))
}

/// Prints events until a node is lost.
pub(super) async fn watch(nodes: &Nodes) -> Result<()> {
    let streams = nodes
        .ask(async |it| VmsClient::new(it).watch(None).await)
        .await?
        .found;
    let printed = streams.into_iter().map(|(node, mut events)| async move {
        while let Some(next) = events.next().await {
            print_event(
                nodes.output,
                node,
                &next.map_err(|it| of_node(node, it))?.event,
            )?;
        }
        Err::<(), _>(Error::new(
            Exit::Unreachable,
            format!("node {node} has stopped"),
        ))
    });
    try_join_all(printed).await.map(drop)
}
