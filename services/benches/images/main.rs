//! Benchmarks: sharing and fetching images, compared with plain iroh-blobs in the same run. Each
//! node is a separate process.
//!
//! `cargo bench -p blixard-services --features image-host --bench images` takes some minutes. `-- --only NAME` runs
//! only the parts whose names contain `NAME`, `-- --mib N` sets the size of the images, and `-- --rounds N` sets the
//! number of rounds (default 3). All nodes run on this machine, so compare the ratios: the absolute figures depend on
//! the machine.

mod links;
mod node;
mod process;

use std::{
    env, fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use blixard_bench::{Options, Outcome, median};
use blixard_harness::{folder::Folder, seed::Seed};

use self::process::{Got, Process};

const MIB: u64 = 1 << 20;
const PARTS: [&str; 5] = ["share-and-get", "two-providers", "links", "killed", "eight"];

struct Plan {
    mib: u64,
    rounds: usize,
}

fn main() -> Outcome<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    if let [role, kind, folder] = &args[..]
        && role == "node"
    {
        return node::run(kind, folder.as_ref());
    }
    if let [role, mib, rounds] = &args[..]
        && role == "links"
    {
        return two_links(mib.parse()?, rounds.parse()?);
    }
    let options = Options::parse(&args, &PARTS, &["--mib N", "--rounds N"])?;
    if options.has("--list") {
        return Ok(());
    }
    let plan = Plan {
        mib: options.value("--mib")?.unwrap_or(1024),
        rounds: options.value("--rounds")?.unwrap_or(3),
    };
    let folder = Folder::new("bench-images");
    let image = folder.path().join("image");
    write(&image, plan.mib * MIB, 1)?;
    if options.wants("share-and-get") {
        share_and_get(&plan, &folder, &image)?;
    }
    if options.wants("two-providers") {
        two_providers(&plan, &folder, &image)?;
    }
    if options.wants("links") {
        let (mib, rounds) = (plan.mib.to_string(), plan.rounds.to_string());
        if !links::enter(&["links", &mib, &rounds])? {
            println!("\nnetwork links cannot be created here: see `links.rs` for the requirements");
        }
    }
    if options.wants("killed") {
        killed(&plan, &folder, &image)?;
    }
    if options.wants("eight") {
        eight(&plan, &folder)?;
    }
    Ok(())
}

/// Alternates between the image service and plain iroh-blobs.
fn share_and_get(plan: &Plan, folder: &Folder, image: &Path) -> Outcome<()> {
    let kinds = ["bare", "ours"];
    let mut shared = [Vec::new(), Vec::new()];
    let mut got = [Vec::new(), Vec::new()];
    // Additional disk space on the node that shares, and on the node that fetches.
    let mut more: [f64; 2] = [0.0; 2];
    for round in 0..plan.rounds {
        // The first one in a round reads files that are not cached yet.
        let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        for which in order {
            let mut a = Process::begin(kinds[which], &node_folder(folder)?, Some(image))?;
            let mut b = Process::begin(kinds[which], &node_folder(folder)?, None)?;
            let (hash, seconds) = a.share()?;
            shared[which].push(plan.mib as f64 / seconds);
            let done = b.get(&hash, &[&a])?;
            got[which].push(plan.mib as f64 / done.seconds);
            if which == 1 {
                let size = (plan.mib * MIB) as f64;
                more[0] = more[0].max(a.disk_bytes()? as f64 / size);
                more[1] = more[1].max(b.disk_bytes()? as f64 / size - 1.0);
            }
            drop((a, b));
            clear(folder)?;
        }
    }
    println!("\n{} MiB, from one provider", plan.mib);
    println!("| | plain iroh-blobs, MiB/s | image service, MiB/s | ratio |\n|---|--:|--:|--:|");
    for (what, [bare, ours]) in [("share by reference", shared), ("get", got)] {
        let (bare, ours) = (median(bare), median(ours));
        println!("| {what} | {bare:.0} | {ours:.0} | {:.2} |", ours / bare);
    }
    println!(
        "disk beyond the image: {:.2} % on the node that shares it, {:.2} % on the one that gets it",
        more[0] * 100.0,
        more[1] * 100.0
    );
    Ok(())
}

fn two_providers(plan: &Plan, folder: &Folder, image: &Path) -> Outcome<()> {
    println!(
        "\n{} MiB, from one and from two providers, on loopback",
        plan.mib
    );
    one_and_two(plan.mib, plan.rounds, folder, image, |_| {
        Ok(Command::new(env::current_exe()?))
    })
}

/// Like `two_providers`, but each provider has its own link. Runs in a network namespace.
fn two_links(mib: u64, rounds: usize) -> Outcome<()> {
    let folder = Folder::new("bench-images");
    let image = folder.path().join("image");
    write(&image, mib * MIB, 1)?;
    links::make(3)?;
    println!(
        "\n{mib} MiB, from one and from two providers that send at most {} MB/s each",
        links::MB_PER_SECOND
    );
    one_and_two(mib, rounds, &folder, &image, links::at)
}

/// Runs the benchmark. `command` returns the command for each place: nodes 1 and 2 provide the image, and node 3
/// fetches it.
fn one_and_two(
    mib: u64,
    rounds: usize,
    folder: &Folder,
    image: &Path,
    command: impl Fn(usize) -> Outcome<Command>,
) -> Outcome<()> {
    let mut speeds = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let begin =
            |place, image| Process::begin_by(command(place)?, "ours", &node_folder(folder)?, image);
        let (mut a, mut b) = (begin(1, Some(image))?, begin(2, Some(image))?);
        let (hash, _) = a.share()?;
        b.share()?;
        let order = if round % 2 == 0 { [1, 2] } else { [2, 1] };
        for providers in order {
            let mut c = begin(3, None)?;
            let from = [&a, &b];
            let done = c.get(&hash, &from[..providers])?;
            speeds[providers - 1].push(mib as f64 / done.seconds);
        }
        drop((a, b));
        clear(folder)?;
    }
    let [one, two] = speeds.map(median);
    println!(
        "one {one:.0} MiB/s, two {two:.0} MiB/s: {:.2} times",
        two / one
    );
    Ok(())
}

fn killed(plan: &Plan, folder: &Folder, image: &Path) -> Outcome<()> {
    let mut worst: i64 = 0;
    for round in 0..plan.rounds {
        let mut a = Process::begin("ours", &node_folder(folder)?, Some(image))?;
        let (hash, _) = a.share()?;
        let home = node_folder(folder)?;
        let sent = a.sent_bytes()?;
        let at = plan.mib * MIB * (round as u64 + 1) / (plan.rounds as u64 + 1);
        let mut b = Process::begin("ours", &home, None)?;
        b.get_until(&hash, &[&a], at)?;
        b.kill()?;
        let here = b.disk_bytes()?;
        let mut b = Process::begin("ours", &home, None)?;
        let done = b.get(&hash, &[&a])?;
        // Data that was fetched again: the sum of both parts, minus the size of the image.
        let again = (here + done.received_bytes) as i64 - (plan.mib * MIB) as i64;
        worst = worst.max(again);
        let sent = a.sent_bytes()? - sent;
        println!(
            "killed at {} MiB: {} MiB were on disk, {} MiB came after; sent in all, with headers: {:.3} times the image",
            at / MIB,
            here / MIB,
            done.received_bytes / MIB,
            sent as f64 / (plan.mib * MIB) as f64
        );
        drop((a, b));
        clear(folder)?;
    }
    println!(
        "\nfetched again after kill -9: at most {:.1} MiB",
        worst as f64 / MIB as f64
    );
    Ok(())
}

fn eight(plan: &Plan, folder: &Folder) -> Outcome<()> {
    let image = folder.path().join("quarter");
    let mib = plan.mib / 4;
    write(&image, mib * MIB, 2)?;
    for _ in 0..plan.rounds {
        let mut origin = Process::begin("ours", &node_folder(folder)?, Some(&image))?;
        let (hash, _) = origin.share()?;
        let sent = origin.sent_bytes()?;
        let mut getters = Vec::new();
        for _ in 0..8 {
            getters.push(Process::begin("ours", &node_folder(folder)?, None)?);
        }
        for getter in &mut getters {
            getter.ask(&hash, &[&origin])?;
        }
        let done: Vec<Got> = getters
            .iter_mut()
            .map(Process::got)
            .collect::<Outcome<_>>()?;
        let slowest = done.iter().map(|it| it.seconds).fold(0.0, f64::max);
        let sent = (origin.sent_bytes()? - sent) as f64 / (mib * MIB) as f64;
        println!(
            "8 nodes get {mib} MiB: the origin sent {sent:.2} times the image, headers and all; the last had it after {slowest:.1} s"
        );
        drop((origin, getters));
        clear(folder)?;
    }
    Ok(())
}

/// Writes a file with content that cannot be compressed.
fn write(path: &PathBuf, bytes: u64, seed: u64) -> Outcome<()> {
    let mut file = std::io::BufWriter::new(fs::File::create(path)?);
    let mut random = Seed::new(seed);
    for _ in 0..bytes / 8 {
        file.write_all(&random.next_u64().to_le_bytes())?;
    }
    file.into_inner()?.sync_all()?;
    Ok(())
}

/// Creates a folder for the next node.
fn node_folder(all: &Folder) -> Outcome<PathBuf> {
    let number = fs::read_dir(all.path())?.count();
    let folder = all.path().join(format!("node{number}"));
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Deletes the folders of all nodes.
fn clear(all: &Folder) -> Outcome<()> {
    for entry in fs::read_dir(all.path())? {
        let path = entry?.path();
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}
