//! gRPC-Web: a web page calls a service with plain JavaScript.
//!
//! The page is `grpc_web.html`. It makes a unary call and a streaming call, and the example also prints what the page
//! shows. `cargo run -p blixard-rpc --features grpc-web --example grpc_web` opens the page in a headless Chromium.
//! Add `-- serve` to open it in your own browser.

use std::{env, error::Error, process::Stdio, time::Duration};

use blixard_rpc::{
    Result, Router, Streaming, iroh_service, serve,
    transport::grpc::{GrpcServer, Origins},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    process::{Child, Command},
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::{sleep, timeout},
};

/// The service that the page calls.
#[iroh_service(package = "web.v1")]
pub trait Greeter {
    /// Greets one person.
    async fn greet(&self, name: String) -> Result<String>;
    /// Counts down, ten numbers per second.
    async fn countdown(&self, from: u32) -> Result<Streaming<u32>>;
    /// Receives the lines that the page shows.
    async fn shown(&self, line: String) -> Result<()>;
}

struct MyGreeter(UnboundedSender<String>);

impl Greeter for MyGreeter {
    async fn greet(&self, name: String) -> Result<String> {
        Ok(format!("Hello, {name}!"))
    }

    async fn countdown(&self, from: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::spawn(1, |sender| async move {
            for number in (0..=from).rev() {
                sender.send(number).await?;
                sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        }))
    }

    async fn shown(&self, line: String) -> Result<()> {
        let _ = self.0.send(line); // fails only when the example is about to exit
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let page = TcpListener::bind("127.0.0.1:0").await?;
    let origin = format!("http://{}", page.local_addr()?);
    tokio::spawn(serve_page(page));

    let (shown, mut lines) = unbounded_channel();
    let router = Router::new().add(GreeterServer::new(MyGreeter(shown)));
    let origins = Origins::only([origin.clone()]); // pages from other origins are refused
    let server = serve(router)
        .grpc_with("127.0.0.1:0", |router| GrpcServer::new(router).web(origins))
        .without_iroh()
        .spawn()
        .await?;
    let url = format!("{origin}/#{}", server.ticket());
    println!("open {url}");

    if env::args().nth(1).as_deref() == Some("serve") {
        while let Some(line) = lines.recv().await {
            println!("the page shows: {line}");
        }
    } else if let Some(_browser) = open(&url) {
        while let Some(line) = timeout(Duration::from_secs(60), lines.recv()).await? {
            println!("the page shows: {line}");
            if line == "that is all" {
                break;
            }
        }
    } else {
        println!("there is no Chromium here: run it with `-- serve`, and open the page yourself");
    }
    server.shutdown().await;
    Ok(())
}

/// Opens the page in a headless browser. Dropping the returned process closes the browser.
fn open(url: &str) -> Option<Child> {
    let profile = env::temp_dir().join("blixard-example-browser");
    Command::new("chromium")
        .args([
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
        ])
        .args([&format!("--user-data-dir={}", profile.display()), url])
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .ok()
}

/// A minimal HTTP server for one page.
async fn serve_page(listener: TcpListener) -> Result<(), std::io::Error> {
    let page = include_str!("grpc_web.html");
    let head =
        "HTTP/1.1 200 OK\r\ncontent-type: text/html; charset=utf-8\r\nconnection: close\r\n\r\n";
    loop {
        let (mut browser, _) = listener.accept().await?;
        tokio::spawn(async move {
            // Every request gets the same page, so the request is only read to its end.
            let mut asked = BufReader::new(&mut browser).lines();
            while asked
                .next_line()
                .await?
                .is_some_and(|line| !line.is_empty())
            {}
            browser
                .write_all(format!("{head}{page}").as_bytes())
                .await?;
            browser.shutdown().await
        });
    }
}
