//! A live table with the status of each node.

use std::{
    fmt::Write as _,
    io::{self, IsTerminal, Write as _},
};

use blixard_node::{
    layout::{Layout, Member},
    replica::api::{NodeStatus, PeerStatus},
};

/// A table that replaces its previous version on a terminal.
#[derive(Debug, Default)]
pub struct Table {
    lines: usize,
}

impl Table {
    /// Draws the table. `note` is printed below the table.
    ///
    /// # Errors
    ///
    /// Returns an error if the output is closed.
    pub fn draw(
        &mut self,
        layout: &Layout,
        statuses: &[Option<NodeStatus>],
        note: &str,
    ) -> io::Result<()> {
        let text = render(&layout.members, statuses, note);
        let mut out = io::stdout().lock();
        if out.is_terminal() && self.lines > 0 {
            write!(out, "\x1b[{}A\x1b[J", self.lines)?;
        }
        self.lines = text.lines().count();
        out.write_all(text.as_bytes())?;
        out.flush()
    }

    /// Keeps the current table on the screen. The next table is drawn below it.
    pub fn keep(&mut self) {
        self.lines = 0;
    }
}

fn render(members: &[Member], statuses: &[Option<NodeStatus>], note: &str) -> String {
    let leader = statuses
        .iter()
        .flatten()
        .filter(|it| it.leader == Some(it.id))
        .max_by_key(|it| it.term);
    let end = leader.and_then(|it| it.committed).unwrap_or_default();
    let mut text = format!(
        "  {:<4} {:<9} {:>4} {:>9} {:>7}  {:<5} | {:<5} {:<15} {:<15} {:<15} {:<15}\n",
        "node",
        "role",
        "term",
        "commit",
        "lag",
        "mode",
        "over",
        "election",
        "heartbeat",
        "log",
        "snapshot"
    );
    for (member, status) in members.iter().zip(statuses) {
        let seen = leader.and_then(|it| it.peers.iter().find(|peer| peer.id == member.id));
        let row = match status {
            Some(status) => format!(
                "{:<9} {:>4} {:>9} {:>7}  {:<5}",
                status.role,
                status.term,
                status.committed.unwrap_or_default(),
                end.saturating_sub(status.applied.unwrap_or_default()),
                status.mode,
            ),
            None => format!("{:<39}", "does not answer"),
        };
        let _ = writeln!(
            text,
            "  {:<4} {row} | {}",
            member.id,
            seen.map_or_else(String::new, classes)
        );
    }
    let _ = writeln!(text, "  {note}");
    text
}

/// Formats the transport to a member, and the health of each class of messages.
fn classes(peer: &PeerStatus) -> String {
    let mut text = format!("{:<5} ", peer.over);
    for class in &peer.classes {
        let round_trip = class
            .round_trip_micros
            .map_or_else(String::new, |it| format!(" {:.1} ms", it as f64 / 1000.0));
        let _ = write!(text, "{:<15} ", format!("{}{round_trip}", class.health));
    }
    text
}

#[cfg(test)]
mod tests {
    use blixard_rpc::transport::iroh::SecretKey;

    use super::*;

    #[test]
    fn the_table_shows_the_transport_to_each_node() {
        let address = ([127, 0, 0, 1], 1).into();
        let members = [1, 2].map(|id| Member {
            id,
            key: SecretKey::generate().public(),
            iroh: address,
            grpc: address,
        });
        let leads = NodeStatus {
            id: 1,
            leader: Some(1),
            peers: vec![PeerStatus {
                id: 2,
                over: "grpc".to_owned(),
                ..PeerStatus::default()
            }],
            ..NodeStatus::default()
        };
        let text = render(&members, &[Some(leads), None], "");
        let column = text.lines().next().unwrap().find("over").unwrap();
        let row = text.lines().nth(2).unwrap();
        assert_eq!(&row[column..column + 4], "grpc", "{text}");
    }
}
