//! `blixard discover`.

use std::time::Duration;

use blixard_rpc::discovery::{Announcement, discover};
use clap::Args;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    duration,
    error::Result,
    output::{Output, table},
};

/// List the servers that announce themselves on the local network
///
/// Any host of the network can announce a server. Compare its key with one that you trust before you send it data.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard discover
  blixard discover Greeter --wait 10s --json")]
pub(crate) struct Discover {
    /// List only servers that may have this service; its package may be left out
    service: Option<String>,
    /// Time to listen; many servers need longer, because they take turns
    #[arg(long, default_value = "3s", value_name = "TIME", value_parser = duration::parse)]
    wait: Duration,
}

impl Discover {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let (mut lists, mut servers) = (discover(|_| true).await?, Vec::new());
        let listen = async {
            while let Some(list) = lists.next().await {
                servers = list;
            }
        };
        let _ = timeout(self.wait, listen).await;
        if servers.is_empty() {
            output.hint(
                "no server was found; it needs `serve(..).announce()`, and the network must pass \
                 multicast to UDP port 5353",
            );
        }
        if let Some(wanted) = &self.service {
            let is_wanted = |name: &String| format!(".{name}").ends_with(&format!(".{wanted}"));
            servers.retain(|it| it.has_more || it.services.iter().any(is_wanted));
        }
        let head = ["KEY", "SERVICES", "TICKET"].map(String::from);
        let rows = [head].into_iter().chain(servers.iter().map(as_row));
        output.result(&servers.iter().map(as_json).collect(), table(rows))
    }
}

fn as_row(server: &Announcement) -> [String; 3] {
    let mut services = server.services.clone();
    if server.has_more {
        services.push("...".to_owned());
    } else if services.is_empty() {
        services.push("-".to_owned());
    }
    [
        server.peer.to_string(),
        services.join(","),
        server.peer.ticket(),
    ]
}

fn as_json(server: &Announcement) -> Value {
    json!({
        "key": server.peer.to_string(),
        "ticket": server.peer.ticket(),
        "services": server.services,
        "has_more_services": server.has_more,
    })
}
