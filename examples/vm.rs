//! Virtual machines: creates a machine on a node with QEMU, starts it, uses its console, pauses it, stops it and
//! deletes it.
//!
//! The client calls the node over iroh. Run it with `cargo run --example vm --features vm`.
//!
//! To use the first node of a cluster of `blixard node init`, pass the folder of the cluster: `-- demo`. The
//! node must offer the machine service over iroh: set `[migration] carry = "both"` in `demo/node-1.toml`.

use std::{env, error::Error, fs, path::Path, time::Duration};

use blixard_rpc::{
    Status, Streaming, connect, serve,
    transport::iroh::{EndpointAddr, IrohPeer},
};
use blixard_services::vm::{
    Change, ConsoleRequest, KernelBoot, Qemu, QemuConfig, VmEvent, VmHost, VmSpec, VmState, Vms,
    VmsClient, WatchResponse,
};
use bytes::Bytes;

/// A guest of a few hundred bytes. It prints READY, and shuts down when its power button is pressed.
const GUEST: &[u8] = include_bytes!("../services/guest/nano.elf");

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    if let Some(cluster) = env::args_os().nth(1) {
        return on_node(cluster.as_ref()).await;
    }
    // Machines keep running when their node exits. This example therefore uses its own folder and deletes its
    // machine.
    let folder = env::temp_dir().join(format!("blixard-vm-example-{}", std::process::id()));
    fs::create_dir_all(folder.join("images"))?;
    fs::write(folder.join("images/nano.elf"), GUEST)?;
    let qemu = Qemu::open(QemuConfig::new(&folder))?;
    match qemu.accelerator().await {
        Ok(accelerator) => println!("guests run by {accelerator:?}"),
        Err(status) => {
            println!("this example needs QEMU: {}", status.message());
            fs::remove_dir_all(folder)?;
            return Ok(());
        }
    }
    let host = VmHost::open(&folder, qemu).await?;
    // The server has no access control, so that only this machine may reach it.
    let server = serve(host.server()).bind("127.0.0.1:0").spawn().await?;
    let vms = VmsClient::new(connect(server.ticket()).await?);
    let outcome = life(&vms).await;
    if outcome.is_err() {
        // Delete the machine, so that no process is left after an error.
        let mut watch = Watch::of(&vms).await?;
        if vms
            .delete("demo".into(), true, Change::default())
            .await
            .is_ok()
        {
            let _ = watch.until(None).await;
        }
    }
    host.close().await;
    fs::remove_dir_all(folder)?;
    outcome
}

/// Runs the example on the first node of a cluster, with the key of the administrator.
async fn on_node(cluster: &Path) -> Result<(), Box<dyn Error>> {
    let read = |name: &str| {
        let path = cluster.join(name);
        fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
    };
    let (members, secret) = (read("members")?, read("client/secret")?);
    // Each line contains the number, the key and the address of a member.
    let mut first = members.split_whitespace().skip(1);
    let (Some(key), Some(address)) = (first.next(), first.next()) else {
        return Err("the cluster has no members".into());
    };
    fs::write(cluster.join("images/nano.elf"), GUEST)?;
    let node = EndpointAddr::new(key.parse()?).with_ip_addr(address.parse()?);
    let channel = connect(IrohPeer::from(node).ticket())
        .key(secret.parse()?)
        .await?;
    life(&VmsClient::new(channel)).await
}

async fn life(vms: &VmsClient) -> Result<(), Box<dyn Error>> {
    let demo = || "demo".to_owned();
    let spec = VmSpec {
        cpus: 1,
        memory_bytes: 32 << 20,
        kernel: Some(KernelBoot {
            kernel: "nano.elf".into(),
            ..KernelBoot::default()
        }),
        ..VmSpec::default()
    };
    let mut watch = Watch::of(vms).await?;
    vms.create(demo(), spec, Change::default()).await?;

    // With an id, a change can be sent again but is made only once.
    let once = Change::id("5e9c4e1b-2a7f-4c0e-8f3b-6d0e0c1c9d11");
    let first = vms.start(demo(), once.clone()).await?;
    assert_eq!(vms.start(demo(), once).await?, first);
    watch.until(Some(VmState::Running)).await?;

    // Input is sent as a stream, and the output of the guest is received as a stream.
    let (typed, input) = Streaming::strict_channel(1);
    typed.send(request("demo", "")).await?;
    let mut console = vms.console(input).await?;
    read_until(&mut console, "READY").await?;
    println!("the guest says:    READY");
    typed.send(request("", "p")).await?;
    read_until(&mut console, "PONG").await?;
    println!("the guest answers: PONG");

    vms.pause(demo(), Change::default()).await?;
    watch.until(Some(VmState::Paused)).await?;
    vms.resume(demo(), Change::default()).await?;
    watch.until(Some(VmState::Running)).await?;

    // Stopping presses the power button. After ten seconds, the machine is stopped by force.
    let grace = Some(Duration::from_secs(10));
    vms.stop(demo(), grace, Change::default()).await?;
    watch.until(Some(VmState::Stopped)).await?;
    vms.delete(demo(), false, Change::default()).await?;
    watch.until(None).await
}

/// Receives every change, starting before the machine is created.
struct Watch {
    events: Streaming<WatchResponse>,
    state: VmState,
}

impl Watch {
    async fn of(vms: &VmsClient) -> Result<Self, Status> {
        Ok(Self {
            events: vms.watch(None).await?,
            state: VmState::Created,
        })
    }

    /// Waits until the machine has the state `wanted`, or until it is deleted. Prints each state.
    async fn until(&mut self, wanted: Option<VmState>) -> Result<(), Box<dyn Error>> {
        while let Some(item) = self.events.next().await {
            match item?.event {
                VmEvent::Changed(vm) => {
                    let before = std::mem::replace(&mut self.state, vm.state);
                    if before != vm.state {
                        println!("  {before:?} -> {:?}", vm.state);
                    }
                    if Some(vm.state) == wanted {
                        return Ok(());
                    }
                    if vm.state == VmState::Failed {
                        return Err(format!("demo has failed: {:?}", vm.reason).into());
                    }
                }
                VmEvent::Removed(name) => {
                    println!("{name} is gone");
                    return Ok(());
                }
                _ => {}
            }
        }
        Err("the watch has ended".into())
    }
}

fn request(name: &str, typed: &'static str) -> ConsoleRequest {
    ConsoleRequest {
        name: name.into(),
        data: Bytes::from_static(typed.as_bytes()),
    }
}

async fn read_until(
    console: &mut Streaming<blixard_services::vm::ConsoleResponse>,
    text: &str,
) -> Result<(), Box<dyn Error>> {
    let mut said = Vec::new();
    while !String::from_utf8_lossy(&said).contains(text) {
        let item = console.next().await.ok_or("the console has ended")?;
        said.extend_from_slice(&item?.data);
    }
    Ok(())
}
