//! `blixard image`.

use blixard_node::admin::consent::confirm;
use blixard_rpc::{Channel, Status};
use blixard_services::{
    cluster::{ClusterAdmin as _, ClusterAdminClient},
    image::{
        self, GetEvent, ImageFormat, ImageState, Images as _, ImagesClient, Progress, Provider,
        ShareEvent,
    },
    loss::Action,
};
use clap::Subcommand;
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::json;

use super::{
    format::{print_list, size, to_json, word},
    nodes::{Nodes, failure, of_node},
};
use crate::{
    error::{Error, Result},
    output::Output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Image {
    /// Copy a file in the image folder of a node into its store, as an image
    #[command(after_help = "Examples:\n  blixard image share debian debian-13.qcow2 --node 1")]
    Share {
        /// Name of the image
        name: String,
        /// Path below `images.shared` on the node
        file: String,
        /// Format of the file [default: qcow2 if its name ends with .qcow2, otherwise raw]
        #[arg(long, value_parser = ["raw", "qcow2"])]
        format: Option<String>,
        /// Share even if a node does not answer, which may have other content under the name
        #[arg(long)]
        allow_partial: bool,
    },
    /// Make nodes fetch an image from the nodes that have it
    #[command(
        after_help = "Examples:\n  blixard image get debian\n  blixard image get debian --node 2"
    )]
    Get {
        /// Name of the image
        name: String,
    },
    /// List images
    #[command(after_help = "Examples:\n  blixard image ls")]
    Ls,
    /// Move an image from one node to its trash; the file from which it was shared stays
    #[command(after_help = "Examples:\n  blixard image rm debian --node 2")]
    Rm {
        /// Name of the image
        name: String,
        /// Also remove the only copy in the cluster, and do not ask
        #[arg(long)]
        force: bool,
    },
}

impl Image {
    pub(super) async fn run(self, nodes: &Nodes) -> Result<()> {
        match self {
            Self::Share {
                name,
                file,
                format,
                allow_partial,
            } => {
                let others = if allow_partial {
                    Vec::new()
                } else {
                    namesakes(nodes, &name).await?
                };
                let is_qcow2 = format.map_or_else(|| file.ends_with(".qcow2"), |it| it == "qcow2");
                share(
                    nodes,
                    name,
                    file,
                    if is_qcow2 {
                        ImageFormat::Qcow2
                    } else {
                        ImageFormat::Raw
                    },
                    &others,
                )
                .await
            }
            Self::Get { name } => get(nodes, &name).await,
            Self::Ls => {
                let lists = nodes.ask(list).await?;
                let columns = ["NAME", "NODE", "STATE", "FORMAT", "SIZE", "HASH", "USED BY"];
                print_list(nodes.output, MESSAGE, &lists.found, columns, |node, it| {
                    [
                        it.name.clone(),
                        node.to_string(),
                        word(it.state),
                        word(it.format),
                        size(it.size_bytes),
                        format!("{:.12}", it.hash),
                        it.used_by.join(","),
                    ]
                })?;
                lists.complete()
            }
            Self::Rm { name, force } => {
                let (node, image) = nodes
                    .ask(async |it| describe(it, &name).await)
                    .await?
                    .only("image", &name)?;
                // The node itself refuses an image that is in use.
                if !force && image.used_by.is_empty() {
                    confirm(
                        &nodes
                            .admin
                            .losses(node, Action::RemoveImage(name.clone()))
                            .await,
                        force,
                        "--force",
                    )
                    .map_err(failure)?;
                }
                ImagesClient::new(nodes.channel(node))
                    .remove(image.name, image.hash)
                    .await?;
                nodes.output.result(
                    &json!({ "node": node, "name": name }),
                    [format!("{name} was removed from node {node}")],
                )
            }
        }
    }
}

pub(super) async fn describe(channel: Channel, name: &str) -> Result<image::Image, Status> {
    Ok(ImagesClient::new(channel)
        .describe(name.to_owned())
        .await?
        .image)
}

async fn list(channel: Channel) -> Result<Vec<image::Image>, Status> {
    let images = ImagesClient::new(channel);
    let mut all = images.list(String::new()).await?;
    while !all.next_page.is_empty() {
        let next = images.list(all.next_page).await?;
        all.images.extend(next.images);
        all.next_page = next.next_page;
    }
    Ok(all.images)
}

/// Returns the images with this name on all nodes, with the ids of the nodes.
async fn namesakes(nodes: &Nodes, name: &str) -> Result<Vec<(u64, image::Image)>> {
    let answers = nodes.all().ask(async |it| describe(it, name).await).await?;
    answers.complete().map_err(|error| {
        Error::new(
            error.exit,
            format!("a node that does not answer may have another image named {name:?}; add --allow-partial to accept that"),
        )
    })?;
    Ok(answers.found)
}

/// The node compares the name only with the members that it reaches over iroh, so its result is also compared with `others`.
async fn share(
    nodes: &Nodes,
    name: String,
    file: String,
    format: ImageFormat,
    others: &[(u64, image::Image)],
) -> Result<()> {
    let [node] = nodes.selected().collect::<Vec<_>>()[..] else {
        return Err(Error::usage("name the node that has the file with --node"));
    };
    let (images, transfer) = (
        ImagesClient::new(nodes.channel(node)),
        Transfer::new(nodes.output, node),
    );
    let mut events = images
        .share(name, file, format, Vec::new())
        .await
        .map_err(|it| of_node(node, it))?;
    while let Some(next) = events.next().await {
        match next?.event {
            ShareEvent::Progress(progress) => transfer.advance(&progress),
            ShareEvent::Done(done) => {
                if let Some((other, image)) = others.iter().find(|it| it.1.hash != done.image.hash)
                {
                    return Err(Error::failed(format!(
                        "node {node} has stored the image, but the name refers to the content {} on node {other}; remove one of them with `image rm`",
                        image.hash
                    )));
                }
                transfer.finish(&done.image)?;
            }
            ShareEvent::Unknown => {}
        }
    }
    Ok(())
}

async fn get(nodes: &Nodes, name: &str) -> Result<()> {
    let mut holders = nodes.all().ask(async |it| describe(it, name).await).await?;
    holders.found.retain(|it| it.1.state == ImageState::Ready);
    let ids: Vec<_> = holders.found.iter().map(|it| it.0).collect();
    holders.found.dedup_by(|a, b| a.1.hash == b.1.hash);
    if holders.found.len() > 1 {
        return Err(Error::failed(format!(
            "the nodes {ids:?} have different images named {name:?}; remove the wrong ones first"
        )));
    }
    let (holder, image) = holders.only("image", name)?;
    let members = ClusterAdminClient::new(nodes.channel(holder))
        .list()
        .await?
        .members;
    let providers = members
        .into_iter()
        .filter(|it| ids.contains(&it.id) && !it.iroh.is_empty());
    let providers: Vec<_> = providers
        .map(|it| Provider {
            key: it.key,
            addresses: vec![it.iroh],
            ..Provider::default()
        })
        .collect();
    for node in nodes.selected() {
        let (images, transfer) = (
            ImagesClient::new(nodes.channel(node)),
            Transfer::new(nodes.output, node),
        );
        // A node that has the image verifies its copy, and fetches a damaged one again.
        let events = images
            .get(
                name.to_owned(),
                image.hash.clone(),
                image.format,
                providers.clone(),
            )
            .await;
        let mut events = events.map_err(|it| of_node(node, it))?;
        while let Some(next) = events.next().await {
            match next.map_err(|it| of_node(node, it))?.event {
                GetEvent::Progress(progress) => transfer.advance(&progress),
                GetEvent::Done(done) => transfer.finish(&done.image)?,
                GetEvent::Unknown => {}
            }
        }
    }
    Ok(())
}

/// Shows the progress in MiB on a terminal, and then the result.
struct Transfer {
    output: Output,
    node: u64,
    bar: ProgressBar,
}

impl Transfer {
    fn new(output: Output, node: u64) -> Self {
        let bar = if output.is_pretty() {
            ProgressBar::no_length()
        } else {
            ProgressBar::hidden()
        };
        Self {
            output,
            node,
            bar: bar.with_finish(ProgressFinish::AndClear),
        }
    }

    fn advance(&self, progress: &Progress) {
        self.bar.set_length(progress.total_bytes >> 20);
        self.bar.set_position(progress.done_bytes >> 20);
    }

    fn finish(&self, image: &image::Image) -> Result<()> {
        self.bar.finish_and_clear();
        let line = format!(
            "{} is ready on node {}: {}, {}",
            image.name,
            self.node,
            word(image.format),
            size(image.size_bytes)
        );
        self.output
            .result(&to_json(MESSAGE, self.node, image)?, [line])
    }
}

const MESSAGE: &str = "image.v1.Image";
