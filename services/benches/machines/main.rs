//! Benchmarks: the time to start, recover, adopt and migrate machines, with QEMU and software
//! emulation (TCG).
//!
//! `cargo bench -p blixard-services --features vm-host,iroh --bench machines` takes some minutes. `-- --only NAME`
//! runs only the parts whose names contain `NAME`, and `-- --times N` sets the number of repetitions. The script
//! `.ci/tools/guest-linux` creates the Linux guest. `GUEST_LINUX` selects another folder with a `vmlinuz` and an `initrd`.

mod node;

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use blixard_bench::{Options, Outcome, quantile};
use blixard_services::vm::{Change, DiskFormat, MigrationMode, VmEvent, VmState, Vms};
use node::{Node, linux, pair, tiny};

const PARTS: [&str; 7] = [
    "start-tiny",
    "start-linux",
    "crash",
    "adopted",
    "snapshot-linux",
    "move-linux",
    "move-disk",
];
/// Number of machines that a new daemon adopts.
const MANY: usize = 16;

fn main() -> Outcome<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    if let [role, folder] = &args[..]
        && role == "daemon"
    {
        return runtime.block_on(daemon(folder.as_ref()));
    }
    let options = Options::parse(&args, &PARTS, &["--times N"])?;
    if options.has("--list") {
        return Ok(());
    }
    let given = options.value("--times")?;
    // Parts that are not selected are repeated zero times.
    let times = |part, usual| usize::from(options.wants(part)) * given.unwrap_or(usual);
    println!("| what | times | median | p95 | worst |\n|---|--:|--:|--:|--:|");
    runtime.block_on(async {
        starts(times("start-tiny", 100), "a tiny guest", &[]).await?;
        let files = ["vmlinuz", "initrd"];
        starts(times("start-linux", 40), "Linux", &files).await?;
        crashes(times("crash", 100)).await?;
        adopted(times("adopted", 20))?;
        snapshots(times("snapshot-linux", 20)).await?;
        moves(times("move-linux", 40)).await?;
        disks(times("move-disk", 5)).await
    })
}

/// Measures the time from the call until the console prints READY, for one machine after the other.
async fn starts(times: usize, what: &str, files: &[&str]) -> Outcome<()> {
    if times == 0 {
        return Ok(());
    }
    let folder = Folder::new()?;
    let node = Node::open(&folder.0, files).await?;
    let spec = || if files.is_empty() { tiny() } else { linux() };
    let mut took = Vec::new();
    for number in 0..times {
        let name = format!("m{number}");
        node.create(&name, spec()).await?;
        let began = Instant::now();
        node.start(&name).await?;
        node.console(&name).await?.until("READY").await?;
        took.push(began.elapsed());
        node.delete(&name).await?;
    }
    print(&format!("{what}: start until READY"), took);
    Ok(())
}

/// Measures the time from killing a machine's process until a `Watch` stream reports the failure.
async fn crashes(times: usize) -> Outcome<()> {
    if times == 0 {
        return Ok(());
    }
    let folder = Folder::new()?;
    let node = Node::open(&folder.0, &[]).await?;
    let mut took = Vec::new();
    node.create("m", tiny()).await?;
    for _ in 0..times {
        let pid = node.start("m").await?;
        node.console("m").await?.until("READY").await?;
        let mut events = node.vms.watch(None).await?;
        while events.next().await.ok_or("the watch has ended")??.event != VmEvent::Synced {}
        let began = Instant::now();
        kill(pid)?;
        while let Some(event) = events.next().await {
            if matches!(event?.event, VmEvent::Changed(vm) if vm.state == VmState::Failed) {
                break;
            }
        }
        took.push(began.elapsed());
    }
    print("a machine's process is killed, until it is watched", took);
    Ok(())
}

/// Kills the daemon, and measures the time from the start of the next daemon until it has the consoles of all
/// machines. The processes of the machines must be the same.
fn adopted(times: usize) -> Outcome<()> {
    if times == 0 {
        return Ok(());
    }
    let folder = Folder::new()?;
    let (mut daemon, before, _) = begin(&folder.0)?;
    let mut took = Vec::new();
    for _ in 0..times {
        daemon.kill()?;
        daemon.wait()?;
        let (next, after, elapsed) = begin(&folder.0)?;
        daemon = next;
        if after != before {
            return Err(format!("they were {before}, and are {after}").into());
        }
        took.push(elapsed);
    }
    daemon.kill()?;
    daemon.wait()?;
    print(
        &format!("the daemon is killed, until the next has {MANY} machines"),
        took,
    );
    Ok(())
}

/// Starts a daemon. Returns the processes of its machines and the duration.
fn begin(folder: &Path) -> Outcome<(Child, String, Duration)> {
    let began = Instant::now();
    let mut child = Command::new(env::current_exe()?)
        .arg("daemon")
        .arg(folder)
        .stdout(Stdio::piped())
        .spawn()?;
    let output = child.stdout.take().ok_or("it has no output")?;
    let mut line = String::new();
    BufReader::new(output).read_line(&mut line)?;
    Ok((child, line, began.elapsed()))
}

/// Adopts the machines or creates them, prints their processes, and runs until the process is killed.
async fn daemon(folder: &Path) -> Outcome<()> {
    let node = Node::open(folder, &[]).await?;
    let names: Vec<String> = (0..MANY).map(|number| format!("m{number}")).collect();
    if node.vms.list(String::new()).await?.vms.is_empty() {
        for name in &names {
            node.create(name, tiny()).await?;
            node.start(name).await?;
        }
    }
    for name in &names {
        // The console is available as soon as the machine was adopted.
        while node.console(name).await.is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let vms = node.vms.list(String::new()).await?.vms;
    let processes = vms.iter().filter_map(|vm| vm.process.as_ref());
    println!("{:?}", processes.map(|it| it.pid).collect::<Vec<_>>());
    std::future::pending().await
}

/// Measures how long a guest is paused while its memory is written or read.
async fn snapshots(times: usize) -> Outcome<()> {
    if times == 0 {
        return Ok(());
    }
    let folder = Folder::new()?;
    let node = Node::open(&folder.0, &["vmlinuz", "initrd"]).await?;
    let mut spec = linux();
    node.disk("disk", 1 << 30, DiskFormat::Qcow2, &mut spec)?;
    node.create("m", spec).await?;
    node.start("m").await?;
    let mut console = node.console("m").await?;
    console.until("READY").await?;
    let (mut made, mut restored) = (Vec::new(), Vec::new());
    for number in 0..times {
        let name = || format!("s{number}");
        let began = Instant::now();
        node.vms
            .create_snapshot("m".into(), name(), Change::default())
            .await?;
        made.push(began.elapsed());
        let began = Instant::now();
        node.vms
            .restore_snapshot("m".into(), name(), Change::default().purge())
            .await?;
        restored.push(began.elapsed());
        node.vms
            .delete_snapshot("m".into(), name(), Change::default().purge())
            .await?;
    }
    console.answers().await?;
    print("Linux, 256 MiB: a snapshot while it runs", made);
    print("Linux, 256 MiB: it goes on from one", restored);
    node.delete("m").await
}

/// Measures how long a guest is paused while it migrates to another node over iroh, and back.
async fn moves(times: usize) -> Outcome<()> {
    if times == 0 {
        return Ok(());
    }
    let folders = [Folder::new()?, Folder::new()?];
    let nodes = pair([&folders[0].0, &folders[1].0], &["vmlinuz", "initrd"]).await?;
    nodes[0].create("m", linux()).await?;
    nodes[0].start("m").await?;
    nodes[0].console("m").await?.until("READY").await?;
    let (mut held, mut took) = (Vec::new(), Vec::new());
    for turn in 0..times {
        let (from, to) = (&nodes[turn % 2], &nodes[(turn + 1) % 2]);
        let began = Instant::now();
        held.push(
            from.migrate("m", MigrationMode::Live)
                .await?
                .unwrap_or_default(),
        );
        to.until("m", VmState::Running).await?;
        took.push(began.elapsed());
        to.console("m").await?.answers().await?;
    }
    print("Linux, 256 MiB, goes to another node: it is held", held);
    print("the same: from the call until it runs there", took);
    nodes[times % 2].delete("m").await
}

/// Measures the transfer of a 1 GiB disk to another node, compared with a copy on the same disk.
async fn disks(times: usize) -> Outcome<()> {
    if times == 0 {
        return Ok(());
    }
    let folders = [Folder::new()?, Folder::new()?];
    let nodes = pair([&folders[0].0, &folders[1].0], &[]).await?;
    let mut spec = tiny();
    nodes[0].disk("disk", 1 << 30, DiskFormat::Raw, &mut spec)?;
    nodes[0].create("m", spec).await?;
    let (mut copied, mut took) = (Vec::new(), Vec::new());
    for turn in 0..times {
        let disk = folders[turn % 2].0.join("images/disk");
        let copy = folders[turn % 2].0.join("copy");
        let began = Instant::now();
        fs::copy(&disk, &copy)?;
        fs::File::open(&copy)?.sync_all()?;
        copied.push(began.elapsed());
        fs::remove_file(copy)?;
        let began = Instant::now();
        nodes[turn % 2].migrate("m", MigrationMode::Cold).await?;
        took.push(began.elapsed());
    }
    print("1 GiB is copied on this disk", copied);
    print("a machine that rests goes to another node with 1 GiB", took);
    Ok(())
}

fn print(what: &str, took: Vec<Duration>) {
    let took: Vec<f64> = took.into_iter().map(|it| it.as_secs_f64()).collect();
    let at = |share| {
        let took = quantile(&took, share);
        match took < 1.0 {
            true => format!("{:.1} ms", took * 1000.0),
            false => format!("{took:.2} s"),
        }
    };
    let (times, median, late, worst) = (took.len(), at(0.5), at(0.95), at(1.0));
    println!("| {what} | {times} | {median} | {late} | {worst} |");
}

fn kill(pid: u32) -> Outcome<()> {
    let killed = Command::new("kill")
        .arg("-9")
        .arg(pid.to_string())
        .status()?;
    match killed.success() {
        true => Ok(()),
        false => Err("its process cannot be killed".into()),
    }
}

/// Folder for a node. When this value is dropped, the processes of its machines are killed and the folder is deleted.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Outcome<Self> {
        let name = format!("blixard-machines-{}", uuid::Uuid::new_v4().simple());
        let folder = env::temp_dir().join(name);
        fs::create_dir_all(folder.join("images"))?;
        Ok(Self(folder))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let lives_here = fs::read_link(entry.path().join("cwd"));
            let pid = entry.file_name().to_str().and_then(|it| it.parse().ok());
            if let (Ok(true), Some(pid)) = (lives_here.map(|it| it.starts_with(&self.0)), pid) {
                // The process may have exited already.
                let _ = kill(pid);
            }
        }
        let _ = fs::remove_dir_all(&self.0);
    }
}
