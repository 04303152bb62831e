//! A cluster whose nodes are run by the user: `-- init FOLDER` creates the cluster, `-- node FOLDER ID` runs one
//! node, and `-- watch FOLDER` displays the cluster while clients write.

use std::{error::Error, path::Path, sync::Arc, time::Duration};

use tokio::{
    signal::ctrl_c,
    time::{interval, sleep},
};

use crate::{
    client::Client,
    load::Load,
    show::{VALUE_BYTES, check},
    table::Table,
};
use blixard_node::{layout::Layout, replica::api::Node};

const WRITERS: usize = 8;

/// Creates the keys and certificates of three nodes, and prints the commands that run them.
///
/// # Errors
///
/// Returns an error if the folder cannot be written or already contains a cluster.
pub fn init(program: &str, folder: &Path) -> Result<(), Box<dyn Error>> {
    if Layout::open(folder).is_ok() {
        return Err(format!("there is a cluster in {} already", folder.display()).into());
    }
    let layout = Layout::create(folder, 3)
        .map_err(|error| format!("{} cannot be written: {error}", folder.display()))?;
    let folder = folder.display();
    println!(
        "A cluster of three is in {folder}. Run each of its nodes in a terminal of its own:\n"
    );
    for member in &layout.members {
        println!("  {program} node {folder} {}", member.id);
    }
    println!(
        "\nand in a fourth, to see what they do while clients write:\n\n  {program} watch {folder}\n"
    );
    println!("Then end a node, and start it again.");
    Ok(())
}

/// Writes to the cluster and displays its status every second, until the user presses Ctrl-C. Then checks that no
/// acknowledged write is missing.
///
/// # Errors
///
/// Returns an error if there is no cluster in this folder, or if an acknowledged write is missing.
pub async fn run(folder: &Path) -> Result<(), Box<dyn Error>> {
    let layout = Layout::open(folder)?;
    let client = Arc::new(Client::new(&layout).await?);
    let mut table = Table::default();
    let mut ends = Box::pin(ctrl_c());
    tokio::select! {
        _ = &mut ends => return Ok(()),
        begun = begin(&client, &layout, &mut table) => begun?,
    }
    let load = Load::start(&client, WRITERS, VALUE_BYTES);
    let mut ticks = interval(Duration::from_secs(1));
    let mut before = 0;
    loop {
        tokio::select! {
            _ = &mut ends => break,
            _ = ticks.tick() => {}
        }
        let statuses = client.statuses().await;
        let now = load.book().count();
        let note = format!(
            "{} writes/s, {now} acknowledged; Ctrl-C ends it",
            now - before
        );
        before = now;
        table.draw(&layout, &statuses, &note)?;
    }
    println!(
        "\nIs every write there that was acknowledged? It takes all three nodes to say so; Ctrl-C leaves it open."
    );
    let checking = async {
        let book = load.stop().await;
        check(&client, &layout, &book).await
    };
    tokio::select! {
        _ = ctrl_c() => println!("  It was not looked at."),
        found = checking => println!("  Yes, all {}.", found?),
    }
    Ok(())
}

/// Waits until all nodes are running, and forms the cluster if necessary.
async fn begin(client: &Client, layout: &Layout, table: &mut Table) -> Result<(), Box<dyn Error>> {
    loop {
        let statuses = client.statuses().await;
        let running: Vec<_> = statuses.iter().flatten().collect();
        if running.iter().any(|it| it.leader.is_some()) {
            return Ok(());
        }
        if running.len() == layout.members.len() && running.iter().all(|it| it.last.is_none()) {
            let members = layout.members.iter().map(|it| it.id).collect();
            client.node(layout.members[0].id)?.begin(members).await?;
        }
        let note = format!(
            "{} of {} nodes run, and none leads yet",
            running.len(),
            layout.members.len()
        );
        table.draw(layout, &statuses, &note)?;
        sleep(Duration::from_secs(1)).await;
    }
}
