//! A page in a browser calls our server with gRPC-Web and the Connect protocol, from another origin.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::Bytes,
    extract::Request,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::post,
};
use blixard_harness::tools::{find, root};
use blixard_rpc::transport::grpc::Origins;
use tokio::{net::TcpListener, sync::oneshot, time::timeout};

use super::program::{Program, Schema, Server};

/// Time that a browser gets to start and run the page on a busy machine.
const STARTED: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_page_in_a_browser_calls_our_server() {
    let Some(browser) = find("CHROMIUM", "/usr/bin/chromium") else {
        return;
    };
    let Some(packages) = find("NODE_PACKAGES", "node") else {
        return;
    };
    let schema = Schema::write("web");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let server = Server::for_pages_of(Origins::only([origin.clone()])).await;
    let (report, results) = oneshot::channel();
    let pages = pages(packages.join("node_modules"), schema.set(), report);
    tokio::spawn(async move { axum::serve(listener, pages).await });

    let profile = env::temp_dir().join(format!("blixard-browser-{}", std::process::id()));
    let mut command = Command::new(browser);
    command
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update"])
        // Chromium needs more shared memory than /dev/shm has in many containers.
        .arg("--disable-dev-shm-usage")
        .arg(format!("--user-data-dir={}", profile.display()))
        .arg(format!("{origin}/#http://{}", server.address))
        .stderr(std::process::Stdio::null());
    let (browser, _output) = Program::start(&mut command);
    let results = timeout(STARTED, results).await;
    drop(browser);
    let _ = fs::remove_dir_all(profile);
    assert_eq!(
        results
            .expect("the page reports its results")
            .unwrap()
            .lines()
            .collect::<Vec<_>>(),
        ["ok gRPC-Web", "ok Connect JSON", "ok Connect protobuf"]
    );
}

/// Returns a web server with the page, its packages and the schema. The page posts its results to `/results`.
fn pages(packages: PathBuf, set: PathBuf, report: oneshot::Sender<String>) -> Router {
    let report = Arc::new(Mutex::new(Some(report)));
    let results = move |body: Bytes| {
        let text = String::from_utf8_lossy(&body).into_owned();
        if let Some(report) = report.lock().unwrap().take() {
            // The test may have ended already.
            let _ = report.send(text);
        }
        std::future::ready(())
    };
    let file = move |request: Request| {
        let path = request.uri().path();
        let web = root().join("tests/system/foreign/web");
        let file = match path {
            "/" => web.join("page.html"),
            "/set.bin" => set.clone(),
            path => match path.strip_prefix("/packages/") {
                Some(package) => packages.join(package),
                None => web.join(path.trim_start_matches('/')),
            },
        };
        std::future::ready(read(&file))
    };
    Router::new()
        .route("/results", post(results))
        .fallback(file)
}

fn read(file: &Path) -> Response {
    let kind = match file.extension().and_then(|it| it.to_str()) {
        Some("html") => "text/html",
        Some("js" | "mjs") => "text/javascript",
        _ => "application/octet-stream",
    };
    match fs::read(file) {
        Ok(bytes) => ([(CONTENT_TYPE, kind)], bytes).into_response(),
        Err(_) => StatusCode::NOT_FOUND.into_response(),
    }
}
