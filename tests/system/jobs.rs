//! Runs the example `jobs` as processes, with Chromium on its page and Prometheus on its metrics.

use std::{
    fs,
    net::{SocketAddr, TcpListener, UdpSocket},
    path::Path,
    process::Stdio,
    time::Duration,
};

use blixard_harness::{folder::Folder, tools::find};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::{Child, ChildStdout, Command},
    time::{sleep, timeout},
};

use crate::examples::example;

#[tokio::test(flavor = "multi_thread")]
async fn a_job_runner_survives_the_end_of_a_worker_and_of_its_hub() {
    let (Some(_), Some(chromium), Some(prometheus)) = (
        example("jobs"),
        find("CHROMIUM", "/usr/bin/chromium"),
        find("PROMETHEUS", "promtool/usr/bin/prometheus"),
    ) else {
        return;
    };
    let folder = Folder::new("jobs");
    timeout(
        Duration::from_secs(400),
        story(folder.path(), &chromium, &prometheus),
    )
    .await
    .unwrap();
}

async fn story(folder: &Path, chromium: &Path, prometheus: &Path) {
    let jobs = |arguments: &[&str]| {
        let mut command = Command::from(example("jobs").unwrap());
        Process::start(command.args(arguments).current_dir(folder))
    };
    let (ada, bob) = (
        jobs(&["key", "ada"]).output().await,
        jobs(&["key", "bob"]).output().await,
    );
    let roles = format!(
        "user.keys = ['{}']\nviewer.keys = ['{}']",
        ada.unwrap(),
        bob.unwrap()
    );
    fs::write(folder.join("roles.toml"), roles).unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let [web, monitor, scraper] = free_addresses();
    let addresses = [udp, web, monitor].map(|it| it.to_string());
    let start_hub = || jobs(&["hub", ".", &addresses[0], &addresses[1], &addresses[2]]);
    let mut hub = start_hub();
    let ticket = &hub.line().await;

    // The hub is killed during an upload.
    const BYTES: u64 = 48 << 20;
    const NAME: &str = "<img src=x onerror='document.title=1'><b>bold</b>";
    let input = Vec::from_iter((0..251).map(|it| it as u8)).repeat(BYTES as usize / 250);
    fs::write(folder.join("large"), &input[..BYTES as usize]).unwrap();
    let submitted = jobs(&["submit", ticket, "ada", NAME, "large", "3"]);
    let stored = || {
        let files = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
        let mut inputs = files.filter(|it| it.extension().is_some_and(|it| it == "input"));
        inputs.next().map_or(0, |it| it.metadata().unwrap().len())
    };
    while stored() < 1 << 20 {
        sleep(Duration::from_millis(1)).await;
    }
    hub.child.kill().await.unwrap();
    assert!(stored() < BYTES, "the upload was not cut");
    hub = start_hub();
    let id = &submitted.output().await.unwrap();
    assert!(fs::read(folder.join(format!("{id}.input"))).unwrap() == input[..BYTES as usize]);

    let mut page = Browser::open(chromium, &folder.join("browser"), web).await;
    page.shows("jobs", &format!("{NAME}\tWaiting")).await;
    assert_eq!(
        page.evaluate("document.title + document.querySelectorAll('img, b').length")
            .await,
        "Jobs0"
    );

    // Roles decide, and a worker needs the token.
    assert_eq!(jobs(&["cancel", ticket, "bob", id]).output().await, None);
    assert_eq!(jobs(&["follow", ticket, "eve", id]).output().await, None);
    assert_eq!(jobs(&["work", ticket, "bob", "thief"]).output().await, None);

    // The job of a killed worker runs again.
    let mut log = jobs(&["follow", ticket, "bob", id]);
    let mut first = jobs(&["work", ticket, "token", "ash"]);
    assert_eq!(
        [log.line().await, log.line().await],
        ["taken by ash".to_owned(), format!("read {BYTES} bytes")]
    );
    first.child.kill().await.unwrap();
    let _second = jobs(&["work", ticket, "token", "birch"]);
    page.shows("workers", "birch\tready").await;
    let rest = log.output().await.unwrap();
    let again = format!("the worker has left\ntaken by birch\nread {BYTES} bytes\n");
    assert!(
        rest.contains(&again) && rest.ends_with("worked for 3 s\ndone"),
        "{rest}"
    );
    page.shows("jobs", "Done").await;

    // A cancelled job frees its worker.
    let long = &jobs(&["submit", ticket, "ada", "long", "roles.toml", "9999"])
        .output()
        .await
        .unwrap();
    page.shows("jobs", "long\tRunning").await;
    jobs(&["cancel", ticket, "ada", long])
        .output()
        .await
        .unwrap();
    jobs(&["submit", ticket, "ada", "short", "roles.toml", "0"])
        .output()
        .await
        .unwrap();
    page.shows("jobs", "short\tDone").await;
    page.shows("jobs", "long\tCancelled").await;

    let config = format!(
        "scrape_configs: [{{job_name: hub, scrape_interval: 1s, static_configs: [{{targets: ['{monitor}']}}]}}]"
    );
    fs::write(folder.join("prometheus.yml"), config).unwrap();
    let mut command = Command::new(prometheus);
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
    command.arg(format!("--web.listen-address={scraper}"));
    let _prometheus = Process::start(command.current_dir(folder).stderr(Stdio::null()));
    let denied = "/api/v1/query?query=blixard_rpc_calls_total%7Bmethod=%22Cancel%22,code=%22PERMISSION_DENIED%22%7D";
    while !get(scraper, denied)
        .await
        .is_ok_and(|it| it.contains(r#","1"]"#))
    {
        sleep(Duration::from_millis(200)).await;
    }

    // The page is still open. Only a hub that has waited for its grace period of five seconds could take as long.
    let pid = Pid::from_raw(hub.child.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    assert!(
        timeout(Duration::from_secs(5), hub.child.wait())
            .await
            .unwrap()
            .unwrap()
            .success()
    );
    page.shows("connection", "away").await;
}

fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    listeners.each_ref().map(|it| it.local_addr().unwrap())
}

async fn get(address: SocketAddr, path: &str) -> std::io::Result<String> {
    let (mut socket, mut answer) = (TcpStream::connect(address).await?, String::new());
    socket
        .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
        .await?;
    socket.read_to_string(&mut answer).await.map(|_| answer)
}

/// A process that is killed when this value is dropped.
struct Process {
    child: Child,
    printed: BufReader<ChildStdout>,
}

impl Process {
    fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let printed = BufReader::new(child.stdout.take().unwrap());
        Self { child, printed }
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.printed.read_line(&mut line).await.unwrap(), 0);
        line.trim().to_owned()
    }

    /// Returns the rest of the output, if the process succeeds.
    async fn output(mut self) -> Option<String> {
        let mut rest = String::new();
        self.printed.read_to_string(&mut rest).await.unwrap();
        let status = self.child.wait().await.unwrap();
        status.success().then(|| rest.trim().to_owned())
    }
}

/// Chromium with one page, and its `DevTools` protocol on standard input and output.
struct Browser {
    process: Process,
    session: Value,
}

impl Browser {
    async fn open(chromium: &Path, profile: &Path, address: SocketAddr) -> Self {
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 >/dev/null 2>&1"#])
            .arg(chromium)
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--no-first-run",
                "--remote-debugging-pipe",
            ])
            .args([
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-dev-shm-usage",
            ])
            .arg(format!("--user-data-dir={}", profile.display()));
        let (process, session) = (Process::start(command.stdin(Stdio::piped())), "".into());
        let mut this = Self { process, session };
        let page = this
            .ask(
                "Target.createTarget",
                json!({ "url": format!("http://{address}/") }),
            )
            .await;
        let attached = this
            .ask(
                "Target.attachToTarget",
                json!({ "targetId": page["targetId"], "flatten": true }),
            )
            .await;
        this.session = attached["sessionId"].clone();
        this
    }

    async fn ask(&mut self, method: &str, parameters: Value) -> Value {
        let mut question = json!({ "id": 1, "method": method, "params": parameters });
        if self.session != "" {
            question["sessionId"] = self.session.clone();
        }
        let input = self.process.child.stdin.as_mut().unwrap();
        input
            .write_all(format!("{question}\0").as_bytes())
            .await
            .unwrap();
        loop {
            let mut message = Vec::new();
            self.process
                .printed
                .read_until(0, &mut message)
                .await
                .unwrap();
            message.pop().expect("Chromium answers");
            let mut message: Value = serde_json::from_slice(&message).unwrap();
            if message["id"] == 1 {
                return message["result"].take();
            }
        }
    }

    async fn evaluate(&mut self, expression: &str) -> String {
        let answer = self
            .ask("Runtime.evaluate", json!({ "expression": expression }))
            .await;
        answer["result"]["value"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Waits until the element with this id shows a text.
    async fn shows(&mut self, id: &str, text: &str) {
        let mut shown = String::new();
        for _ in 0..900 {
            shown = self
                .evaluate(&format!("document.getElementById('{id}').innerText"))
                .await;
            if shown.contains(text) {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("#{id} does not show {text:?}, but {shown:?}");
    }
}
