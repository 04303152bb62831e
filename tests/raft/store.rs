//! The other process of `killed_store.rs`: writes to a member's stores, and prints what the stores have reported as
//! durable.

use std::{
    env,
    error::Error,
    io::{self, Write},
    time::Duration,
};

use blixard_raft_transport::openraft::{Machine, State, StoreOptions, Types, open};
use openraft::{
    Entry, EntryPayload, LogId, RaftSnapshotBuilder, Vote,
    entry::RaftEntry,
    impls::leader_id_std::LeaderId,
    storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
    vote::RaftLeaderIdExt,
};

/// Stores every text under its number, and counts the texts.
struct Last;

impl Machine for Last {
    type Command = String;
    type Answer = ();

    fn apply(&self, state: &mut State<'_>, text: String) -> io::Result<()> {
        let count = state.get(b"count")?.map_or(0, |it| {
            u64::from_be_bytes(it.try_into().unwrap_or_default())
        });
        state.put(b"count", &(count + 1).to_be_bytes())?;
        state.put(format!("{count:09}").as_bytes(), text.as_bytes())
    }
}

type C = Types<Last>;

/// Returns the text of the entry at an index, so that a reader can verify the entry.
fn text(index: u64) -> String {
    let length = (index * 7919 % 300) as usize;
    format!("{index}:{}", "x".repeat(length))
}

fn log_id(term: u64, index: u64) -> LogId<openraft::type_config::alias::CommittedLeaderIdOf<C>> {
    LogId::new(LeaderId::new_committed(term, 1), index)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [command, folder] = &arguments[..] else {
        return Err("usage: raft_store write|append|check <FOLDER>".into());
    };
    let (mut log, mut state) = open(folder, Last, &StoreOptions::default())?;
    let found = log.get_log_state().await?;
    let vote = log.get_log_reader().await.read_vote().await?;
    let (applied, _) = state.applied_state().await?;
    // A state that is older than the snapshot installs the snapshot, as the engine would.
    if let Some(snapshot) = state.get_current_snapshot().await?
        && snapshot.meta.last_log_id > applied
    {
        state
            .install_snapshot(&snapshot.meta, snapshot.snapshot)
            .await?;
    }
    let (applied, _) = state.applied_state().await?;
    let first = found.last_purged_log_id.map_or(0, |it| it.index + 1);
    let next = found.last_log_id.map_or(0, |it| it.index + 1);

    // The log has no gaps and holds the written entries, and the applied state matches the log.
    let entries = log
        .get_log_reader()
        .await
        .try_get_log_entries(first..next)
        .await?;
    if entries.len() as u64 != next - first {
        return Err(format!("{} entries in {first}..{next}", entries.len()).into());
    }
    for (entry, index) in entries.iter().zip(first..) {
        let right = matches!(&entry.payload, EntryPayload::Normal(found) if *found == text(index));
        if entry.log_id.index != index || !right {
            return Err(format!("unexpected entry at {index}: {entry:?}").into());
        }
    }
    let done = applied.map_or(0, |it| it.index + 1);
    if done < first {
        return Err(format!("purged up to {first}, but only {done} are applied").into());
    }
    let view = state.reader().view()?;
    let count = view.get(b"count")?.map_or(0, |it| {
        u64::from_be_bytes(it.try_into().unwrap_or_default())
    });
    if count != done {
        return Err(format!("{done} were applied, and {count} counted").into());
    }
    for index in done.saturating_sub(200)..done {
        if view.get(format!("{index:09}").as_bytes())? != Some(text(index).into_bytes()) {
            return Err(format!("the state lacks the entry that was applied at {index}").into());
        }
    }
    drop(view);
    let term = vote.map_or(0, |vote: Vote<_>| vote.leader_id.term);
    println!("found {next} {term} {first} {done}");
    if command == "check" {
        return Ok(());
    }

    // Prints a line whenever the writes start to wait.
    let monitor = log.clone();
    tokio::spawn(async move {
        let mut was_blocked = false;
        loop {
            let blocked = monitor.blocked();
            if let Some(reason) = blocked.as_ref().filter(|_| !was_blocked) {
                println!("blocked {reason}");
            }
            was_blocked = blocked.is_some();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let mut out = io::stdout();
    let (mut next, mut applied) = (next, done);
    for turn in 1_u64.. {
        let batch = 1 + next % 9;
        let entries: Vec<_> = (next..next + batch)
            .map(|index| Entry::new(log_id(1, index), EntryPayload::Normal(text(index))))
            .collect();
        log.blocking_append(entries.clone()).await?;
        next += batch;
        writeln!(out, "entries {next}")?;
        let lag = next.saturating_sub(3);
        if lag > applied {
            log.save_committed(Some(log_id(1, lag - 1))).await?;
            let ready = log
                .get_log_reader()
                .await
                .try_get_log_entries(applied..lag)
                .await?;
            state
                .apply(futures_util::stream::iter(
                    ready.into_iter().map(|entry| Ok((entry, None))),
                ))
                .await?;
            applied = lag;
        }
        if turn % 5 == 0 {
            log.save_vote(&Vote::new(term + turn, 1)).await?;
            writeln!(out, "term {}", term + turn)?;
        }
        if turn % 13 == 0 && command == "write" {
            state.get_snapshot_builder().await.build_snapshot().await?;
            log.purge(log_id(1, applied - 1)).await?;
            writeln!(out, "purged {applied}")?;
        }
        out.flush()?;
    }
    Ok(())
}
