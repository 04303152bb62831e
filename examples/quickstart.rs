//! Quickstart: declare a service as a trait, serve it over iroh and call it.
//!
//! The trait contains one method for each kind of call. Run the client and the server in one process with `cargo run
//! --example quickstart`. To use two processes, run `-- serve` in one, and `-- call <TICKET> <NAME>` in the other. With
//! `-- serve <KEY_FILE>`, the ticket stays valid after a restart. `blixard list <TICKET>` and `blixard call` work with it too.

use std::error::Error;

use blixard_rpc::{Result, Streaming, iroh_service, message, serve};

// Messages are ordinary structs.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Greeting {
    text: String,
    letters: u32,
}

/// A service. The macro generates `GreeterServer` and `GreeterClient` from the trait.
#[iroh_service(package = "quickstart.v1")]
trait Greeter {
    /// One request, one response.
    async fn greet(&self, name: String, polite: bool) -> Result<Greeting>;
    /// One request, a stream of responses.
    async fn countdown(&self, from: u32) -> Result<Streaming<u32>>;
    /// A stream of requests, one response.
    async fn total(&self, numbers: Streaming<u32>) -> Result<u32>;
    /// A stream of requests and a stream of responses.
    async fn echo(&self, lines: Streaming<String>) -> Result<Streaming<String>>;
    /// One request without a response.
    #[rpc(oneway)]
    async fn note(&self, text: String);
}

// The server implements the trait.
struct MyGreeter;

impl Greeter for MyGreeter {
    async fn greet(&self, name: String, polite: bool) -> Result<Greeting> {
        let text = format!("{}, {name}!", if polite { "Good day" } else { "Hi" });
        let letters = name.chars().count() as u32;
        Ok(Greeting { text, letters })
    }
    async fn countdown(&self, from: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter((0..=from).rev()))
    }
    async fn total(&self, numbers: Streaming<u32>) -> Result<u32> {
        Ok(numbers.collect().await?.into_iter().sum())
    }
    async fn echo(&self, lines: Streaming<String>) -> Result<Streaming<String>> {
        Ok(lines)
    }
    async fn note(&self, text: String) {
        println!("one-way:          the server notes {text:?}");
    }
}

// The client implements the same trait, so calls look like local method calls.
async fn every_shape(greeter: impl Greeter) -> Result<()> {
    greeter.note("no answer is needed".into()).await;
    let greeting = greeter.greet("Ada".into(), true).await?;
    println!("unary:            {greeting:?}");
    let numbers = greeter.countdown(5).await?.collect().await?;
    println!("server streaming: {numbers:?}");
    let total = greeter.total(Streaming::from_iter(1..=100)).await?;
    println!("client streaming: {total}");
    let lines = Streaming::from_iter(["over", "and", "out"].map(String::from));
    let lines = greeter.echo(lines).await?.collect().await?;
    println!("bidirectional:    {lines:?}");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let server = serve(GreeterServer::new(MyGreeter));
    match args[..] {
        [] => {
            let server = server.spawn().await?;
            // A ticket contains the key and the addresses of the server.
            let greeter = GreeterClient::connect(server.ticket()).await?;
            every_shape(greeter.clone()).await?;
            greeter.close().await?; // waits for the one-way call
            server.shutdown().await;
        }
        ["serve", ref key_file @ ..] if key_file.len() <= 1 => {
            eprintln!("serving until Ctrl-C; elsewhere: quickstart -- call <TICKET> <NAME>");
            // Prints the ticket, and serves until a signal arrives.
            match key_file {
                [path] => server.key_file(path).await?,
                _ => server.await?,
            }
        }
        ["call", ticket, name] => {
            let greeter = GreeterClient::connect(ticket).await?;
            println!("{}", greeter.greet(name.into(), false).await?.text);
            greeter.close().await?;
        }
        _ => return Err("usage: quickstart [serve [KEY_FILE] | call <TICKET> <NAME>]".into()),
    }
    Ok(())
}
