//! Disk images: fetches an image from two nodes at once. One of them is killed during the transfer.
//!
//! Run it with `cargo run --example image_share --features image`.
//!
//! To use a running cluster of `blixard node init`, pass the folder of the cluster: `-- demo`. The last node
//! then fetches the image from the others. You can kill one of them during the transfer.

use std::{
    env,
    error::Error,
    fs,
    io::{BufRead, BufReader, Write as _},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use blixard_rpc::{
    Peer, Reach, Router, Status, connect,
    middleware::{Authorize, Caller},
    serve,
    transport::iroh::{EndpointAddr, IrohPeer, IrohServer, bind, presets},
};
use blixard_services::image::{
    self, Done, GetEvent, ImageConfig, ImageFormat, ImageHost, Images, ImagesClient, Provider,
    ShareEvent, SourceState,
};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

const IMAGE_BYTES: u64 = 192 << 20;
const NAME: &str = "base";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    match &env::args().collect::<Vec<_>>()[..] {
        [_, role, folder] if role == "provide" => return provide(folder.as_ref()).await,
        [_, cluster] => return on_nodes(cluster.as_ref()).await,
        _ => {}
    }
    let folder = env::temp_dir().join(format!("blixard-image-example-{}", std::process::id()));
    let outcome = show(&folder).await;
    fs::remove_dir_all(folder)?;
    outcome
}

async fn show(folder: &Path) -> Result<(), Box<dyn Error>> {
    println!(
        "two nodes share an image of {} MiB in place, without copying it",
        IMAGE_BYTES >> 20
    );
    let mut nodes = Vec::new();
    for name in ["one", "two"] {
        let (child, hash, provider) = begin(&folder.join(name))?;
        println!("  node {name} has it, and says it is {}..", &hash[..16]);
        nodes.push((child, hash, provider));
    }
    let hash = nodes[0].1.clone();
    assert_eq!(hash, nodes[1].1, "the same content is the same image");

    println!("a third node fetches the image from both");
    let (host, images) = node(&folder.join("three")).await?;
    let providers: Vec<Provider> = nodes.iter().map(|it| it.2.clone()).collect();
    let mut one = Some(&mut nodes[0].0.0);
    let kill = |done_bytes| match one.take_if(|_| done_bytes > IMAGE_BYTES / 4) {
        Some(node) => {
            let killed = node.kill().is_ok();
            killed.then_some("node one is killed: node two provides the remaining pieces")
        }
        None => None,
    };
    let done = fetch(&images, &hash, &providers, kill).await?;
    let file = host.file(&done.image.hash).await?;
    println!(
        "it is here, every byte verified: {} bytes in {:.1?}",
        fs::metadata(file)?.len(),
        done.took.unwrap_or_default()
    );

    let again = fetch(&images, &hash, &providers, |_| None).await?;
    println!(
        "a repeated fetch has nothing to do: changed = {}",
        again.changed
    );
    Ok(())
}

/// Runs the example on the nodes of a cluster, with the key of the administrator.
async fn on_nodes(cluster: &Path) -> Result<(), Box<dyn Error>> {
    let members = fs::read_to_string(cluster.join("members"))?;
    let secret = fs::read_to_string(cluster.join("client/secret"))?;
    let endpoint = bind(presets::Minimal, secret.trim().parse()?).await?;
    make_image(&cluster.join("images"))?;
    let mut nodes = Vec::new();
    for member in members.lines() {
        // Each line contains the number, the key and the address of a member.
        let mut words = member.split_whitespace().skip(1).map(str::to_owned);
        let (Some(key), Some(address)) = (words.next(), words.next()) else {
            continue;
        };
        let node = EndpointAddr::new(key.parse()?).with_ip_addr(address.parse()?);
        let channel = connect(IrohPeer::from(node).ticket()).endpoint(endpoint.clone());
        let images = ImagesClient::new(channel.await?);
        let provider = Provider {
            key,
            addresses: vec![address],
            relay: String::new(),
        };
        nodes.push((images, provider));
    }
    let (getter, _) = nodes.pop().ok_or("the cluster has no members")?;
    let mut hash = String::new();
    for (number, (images, _)) in (1..).zip(&nodes) {
        hash = share(images).await?;
        println!(
            "  node {number} shares the image with the hash {}..",
            &hash[..16]
        );
    }
    println!("the last node fetches the image");
    let providers: Vec<Provider> = nodes.into_iter().map(|(_, provider)| provider).collect();
    let done = fetch(&getter, &hash, &providers, |_| None).await?;
    println!(
        "the image has arrived after {:.1?}, and every byte is verified",
        done.took.unwrap_or_default()
    );
    // Remove the image, so that the example can be repeated.
    getter.remove(NAME.into(), String::new()).await?;
    Ok(())
}

/// Makes a node fetch the image, and shows the progress. `watch` is called with the number of received bytes, and may
/// return a line to print.
async fn fetch(
    images: &ImagesClient,
    hash: &str,
    providers: &[Provider],
    mut watch: impl FnMut(u64) -> Option<&'static str>,
) -> Result<Done, Box<dyn Error>> {
    let mut events = images
        .get(NAME.into(), hash.into(), ImageFormat::Raw, providers.into())
        .await?;
    let bars = Bars::new(providers);
    loop {
        match events
            .next()
            .await
            .ok_or("the stream has ended without a result")??
            .event
        {
            GetEvent::Progress(progress) => {
                bars.show(&progress);
                if let Some(line) = watch(progress.done_bytes) {
                    bars.say(line);
                }
            }
            GetEvent::Done(done) => {
                bars.end();
                return Ok(done);
            }
            GetEvent::Unknown => {}
        }
    }
}

/// Starts a node that serves calls and the content of images on one endpoint. In this example, every node may fetch
/// images.
async fn node(folder: &Path) -> Result<(ImageHost, ImagesClient), Box<dyn Error>> {
    let endpoint = Reach::Direct.endpoint().bind().await?;
    // Only the node itself may call `Get`, so its callers may name any provider.
    let mut config = ImageConfig::new(folder).readers(|_| true).any_provider();
    config.keep_free_bytes = 0;
    let host = ImageHost::open(config, endpoint.clone()).await?;
    let content = host.protocol();
    let own = Peer::from(endpoint.id());
    let rule = move |caller: &Caller<'_>| match caller.method().map(|method| method.name()) {
        Some("Locate" | "Vouch") => Ok(()),
        _ if *caller.peer() == own => Ok(()),
        _ => Err(Status::permission_denied(
            "other nodes may only fetch images",
        )),
    };
    let server = serve(Router::new().add(host.server()).layer(Authorize::new(rule)))
        .endpoint(endpoint)
        .iroh_with(|router| IrohServer::new(router).beside(image::ALPN, content))
        .spawn()
        .await?;
    // Calls of a server to itself stay in memory.
    let images = ImagesClient::new(server.connect(server.ticket()).await?);
    Ok((host, images))
}

/// Runs in a separate process: shares the image, prints its address, and provides the image until the process is
/// killed.
async fn provide(folder: &Path) -> Result<(), Box<dyn Error>> {
    make_image(&folder.join("images"))?;
    let (host, images) = node(folder).await?;
    let hash = share(&images).await?;
    let Provider { key, addresses, .. } = host.provider();
    println!("{hash} {key} {}", addresses.join(" "));
    std::future::pending().await
}

fn make_image(folder: &Path) -> Result<(), Box<dyn Error>> {
    fs::create_dir_all(folder)?;
    let mut file = fs::File::create(folder.join("base.raw"))?;
    for block in 0..IMAGE_BYTES >> 16 {
        file.write_all(&block.to_le_bytes().repeat(8192))?;
    }
    Ok(())
}

/// Makes a node share its image, and returns the hash.
async fn share(images: &ImagesClient) -> Result<String, Box<dyn Error>> {
    let mut events = images
        .share(NAME.into(), "base.raw".into(), ImageFormat::Raw, Vec::new())
        .await?;
    while let Some(event) = events.next().await {
        if let ShareEvent::Done(done) = event?.event {
            return Ok(done.image.hash);
        }
    }
    Err("the stream has ended without a result".into())
}

/// A node in a separate process, which is killed when this value is dropped.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn begin(folder: &Path) -> Result<(Killed, String, Provider), Box<dyn Error>> {
    let mut command = Command::new(env::current_exe()?);
    let command = command.arg("provide").arg(folder).stdout(Stdio::piped());
    let mut child = Killed(command.spawn()?);
    let mut line = String::new();
    BufReader::new(child.0.stdout.take().ok_or("no output")?).read_line(&mut line)?;
    let mut words = line.split_whitespace().map(str::to_owned);
    let hash = words.next().ok_or("a node did not begin")?;
    let key = words.next().ok_or("a node has no key")?;
    let provider = Provider {
        key,
        addresses: words.collect(),
        relay: String::new(),
    };
    Ok((child, hash, provider))
}

/// A progress bar for the whole image, and one for each node.
struct Bars {
    all: MultiProgress,
    total: ProgressBar,
    sources: Vec<(String, ProgressBar)>,
}

impl Bars {
    fn new(providers: &[Provider]) -> Self {
        let all = MultiProgress::new();
        let style = ProgressStyle::with_template("  {prefix:9} [{bar:40}] {bytes:>10} {msg}")
            .unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = |name: &str| {
            let bar = all.add(ProgressBar::new(IMAGE_BYTES).with_prefix(name.to_owned()));
            bar.set_style(style.clone());
            bar.enable_steady_tick(Duration::from_millis(200));
            bar
        };
        let names = ["node one", "node two"].into_iter();
        let sources = names
            .zip(providers)
            .map(|(name, it)| (it.key.clone(), bar(name)))
            .collect();
        let total = bar("all");
        Self {
            all,
            total,
            sources,
        }
    }

    fn show(&self, progress: &image::Progress) {
        self.total.set_position(progress.done_bytes);
        self.total
            .set_message(format!("{} MiB/s", progress.bytes_per_second >> 20));
        for source in &progress.sources {
            if let Some((_, bar)) = self.sources.iter().find(|(key, _)| *key == source.key) {
                bar.set_position(source.received_bytes);
                bar.set_message(match source.state {
                    SourceState::Giving => String::new(),
                    _ => source.message.clone(),
                });
            }
        }
    }

    /// Prints a line above the bars. The bars are hidden if the output is not a terminal.
    fn say(&self, line: &str) {
        if self.all.println(line).is_err() || self.all.is_hidden() {
            println!("{line}");
        }
    }

    fn end(&self) {
        self.sources.iter().for_each(|(_, bar)| bar.abandon());
        self.total.finish();
    }
}
