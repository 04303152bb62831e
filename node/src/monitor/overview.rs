//! The content of the status page.

use blixard_services::{
    image::ImageState,
    node::ServingState,
    status::{MemberRole, Reachability},
    vm::Vm,
};
use serde_json::{Value, json};

use super::{
    events::Events,
    inventory::{self, has_problem, image_state_name, state_name},
    metrics::Sources,
};
use crate::program::VERSION;

/// Path, content type and content of the files of the page.
pub(crate) const ASSETS: [(&str, &str, &str); 3] = [
    ("/", "text/html; charset=utf-8", include_str!("page.html")),
    ("/page.css", "text/css", include_str!("page.css")),
    ("/page.js", "text/javascript", include_str!("page.js")),
];

/// The other members, as this node finds them.
#[derive(Default)]
pub(crate) struct Others {
    /// Members that answer. `None` if they were not asked.
    pub(crate) answering: Option<Vec<u64>>,
    /// Members in maintenance.
    pub(crate) drained: Vec<u64>,
    /// Machines as a viewer sees them, with their nodes.
    pub(crate) machines: Vec<(u64, Vm)>,
}

/// Returns the rows of the tables in `page.html`, by the ids of the tables.
pub(crate) async fn overview(sources: &Sources, events: &Events, others: Others) -> Value {
    let (mut machines, mut images) = (others.machines, Vec::new());
    if let Some(host) = &sources.machines {
        machines.extend(
            inventory::machines(host)
                .await
                .into_iter()
                .map(|vm| (sources.transport.id(), vm)),
        );
    }
    machines.sort_by(|a, b| a.1.name.cmp(&b.1.name));
    let machines: Value = machines
        .iter()
        .map(|(node, vm)| {
            let size = format!("{} CPU, {}", vm.spec.cpus, mib(vm.spec.memory_bytes));
            row(
                has_problem(vm),
                &[
                    &vm.name,
                    state_name(vm.state),
                    &size,
                    vm.reason.as_ref().map_or("", |it| &it.message),
                    &node.to_string(),
                ],
            )
        })
        .collect();
    if let Some(host) = &sources.images {
        images.extend(inventory::images(host).await.iter().map(|it| {
            row(
                it.state == ImageState::Changed,
                &[&it.name, image_state_name(it.state), &mib(it.size_bytes)],
            )
        }));
    }
    let health = sources.components.view();
    let components = health.components.iter();
    let components: Value = components
        .map(|it| {
            row(
                it.state != ServingState::Serving,
                &[&it.name, serving(it.state), &it.reason],
            )
        })
        .collect();
    let config = sources.transport.config();
    json!({
        "title": format!("Node {} of {}: {}", config.id, config.cluster, serving(health.state)),
        "version": VERSION,
        "tables": { "components": components, "members": members(sources, others.answering.as_deref(), &others.drained), "machines": machines, "images": images },
        "events": events.recent(),
    })
}

fn members(sources: &Sources, answering: Option<&[u64]>, drained: &[u64]) -> Value {
    let (cluster, peers) = (
        sources.cluster.cluster().unwrap_or_default(),
        sources.transport.status(),
    );
    let rows = cluster.members.iter().map(|member| {
        let role = match member.role {
            _ if cluster.leader == Some(member.id) => "leader",
            MemberRole::Learner => "learner",
            _ => "voter",
        };
        let (is_problem, contact) = match member.reachable {
            _ if member.id == cluster.id => (false, "this node"),
            Reachability::Reachable => (false, "reachable"),
            Reachability::Suspect => (true, "suspect"),
            Reachability::Unreachable => (true, "unreachable"),
            _ => match answering.map(|it| it.contains(&member.id)) {
                Some(true) => (false, "reachable"),
                Some(false) => (true, "unreachable"),
                None => (false, "not checked"),
            },
        };
        let maintenance = if drained.contains(&member.id) {
            ", in maintenance"
        } else {
            ""
        };
        let route = peers
            .iter()
            .find(|it| it.id == member.id)
            .and_then(|it| it.route);
        row(
            is_problem,
            &[
                &member.id.to_string(),
                &format!("{role}{maintenance}"),
                contact,
                route.map_or("", |it| it.name()),
                &member.address,
            ],
        )
    });
    rows.collect()
}

fn row(is_problem: bool, cells: &[&str]) -> Value {
    json!({ "is_problem": is_problem, "cells": cells })
}

fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

const fn serving(state: ServingState) -> &'static str {
    match state {
        ServingState::Serving => "serving",
        ServingState::Degraded => "degraded",
        _ => "not serving",
    }
}
