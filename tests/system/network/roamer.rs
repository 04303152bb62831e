//! A client or a server as a process, which the tests run in the lab. It uses the files of a relay if the current folder has them.
//!
//! Further settings are the variables `MAX_SILENCE` (seconds), `RELAY_ONLY`, `GRPC` (address) and `FALLBACK` (URL).

use std::{
    env,
    error::Error,
    fs,
    time::{Duration, Instant},
};

use blixard_harness::lasting::{Handler, Lasting as _, LastingClient};
use blixard_rpc::{
    Channel, NetworkConfig, Reach, Result, Status, Streaming, connect, serve,
    transport::iroh::{LivenessConfig, parse_relay},
};
use bytes::Bytes;
use tokio::time::{sleep, timeout};
use tracing_subscriber::EnvFilter;

const USAGE: &str = "usage: roamer serve KEY-FILE [RELAY..] | last TICKET MILLIS | wait TICKET MILLIS | put TICKET KIB | get TICKET KIB | hang TICKET | watch TICKET";

/// Interval between the messages of a stream, and between small calls, in milliseconds.
const STEP: u64 = 50;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "blixard_rpc=warn".into());
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .init();
    let arguments: Vec<String> = env::args().skip(1).collect();
    let mut network = NetworkConfig::new();
    if let Ok(token) = fs::read_to_string("relay-token") {
        network = network
            .relay_token_for(&fs::read_to_string("relay-url")?.trim().parse()?, &token)?
            .relay_ca(&fs::read("relay-ca.pem")?)?;
    }
    if let Ok(seconds) = env::var("MAX_SILENCE") {
        network = network.liveness(LivenessConfig {
            timeout: Duration::from_secs(seconds.parse()?),
            ..LivenessConfig::default()
        });
    }
    network = network.relay_only(env::var_os("RELAY_ONLY").is_some());
    let dial = async |ticket: &str| -> Result<_> {
        let connecting = env::var("FALLBACK")
            .into_iter()
            .fold(connect(ticket), |it, url| it.or(url));
        let client = LastingClient::new(connecting.network(network.clone()).await?);
        client.echo(Bytes::new(), 0).await?;
        Ok(client)
    };
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", key_file, ref relays @ ..] => {
            let relays = relays.iter().copied().map(parse_relay);
            let network = network.reach(Reach::Relays(relays.collect::<Result<_>>()?));
            let server = serve(Handler::router()).key_file(key_file).network(network);
            let server = match env::var("GRPC") {
                Ok(address) => server.grpc(address).plaintext().allow_everyone(),
                Err(_) => server,
            };
            let server = server.spawn().await?;
            println!("{}", server.ticket());
            std::future::pending().await
        }
        ["last", ticket, millis] => Ok(last(&dial(ticket).await?, millis.parse()?).await?),
        [direction @ ("put" | "get"), ticket, kib] => {
            let (client, bytes) = (dial(ticket).await?, kib.parse::<u32>()? * 1024);
            println!("calling");
            sleep(Duration::from_secs(
                env::var("PAUSE").map_or(Ok(3), |it| it.parse())?,
            ))
            .await;
            for _ in 0..2 {
                let moved = match direction {
                    "put" => client.take(vec![7; bytes as usize].into()).await,
                    _ => client.give(bytes).await.map(drop),
                };
                println!("{moved:?}");
            }
            Ok(())
        }
        ["wait", ticket, millis] => {
            let client = dial(ticket).await?;
            let announced = async { client.wait(300).await.inspect(|()| println!("calling")) };
            println!(
                "{:?}",
                tokio::try_join!(client.echo(Bytes::new(), millis.parse()?), announced).map(drop)
            );
            Ok(())
        }
        ["hang", ticket] => {
            let ended = dial(ticket).await?.hang().await;
            println!("{ended:?}");
            Ok(())
        }
        ["watch", ticket] => {
            let (client, mut was_up) = (dial(ticket).await?, false);
            loop {
                let answer = timeout(Duration::from_secs(1), client.echo(Bytes::new(), 0)).await;
                if matches!(answer, Ok(Ok(_))) != was_up {
                    was_up = !was_up;
                    println!("{}", if was_up { "up" } else { "down" });
                }
                // The connection is alternately busy and idle.
                sleep(Duration::from_secs(1)).await;
            }
        }
        _ => Err(USAGE.into()),
    }
}

/// Makes calls of every shape that take `millis` milliseconds. Prints a line once all calls are in flight, a line when they have ended,
/// and the longest pause of the download in milliseconds.
async fn last(client: &LastingClient<Channel>, millis: u64) -> Result<()> {
    let steps = u32::try_from(millis / STEP).expect("a test is short");
    let small = async {
        let data = Bytes::from_static(b"small");
        assert_eq!(client.echo(data.clone(), millis).await?, data);
        Ok::<_, Status>(())
    };
    let large = async {
        let data = Bytes::from(vec![7; 1 << 20]);
        assert_eq!(client.echo(data.clone(), millis).await?, data);
        Ok::<_, Status>(())
    };
    let download = async {
        let (mut numbers, mut longest) = (client.count(steps, STEP).await?, Duration::ZERO);
        for expected in 1..=steps {
            let began = Instant::now();
            assert_eq!(numbers.next().await.transpose()?, Some(expected));
            longest = longest.max(began.elapsed());
        }
        assert_eq!(numbers.next().await.transpose()?, None);
        Ok(longest)
    };
    let upload = async {
        let (sender, numbers) = Streaming::strict_channel(1);
        let send = async move {
            for _ in 0..steps {
                sleep(Duration::from_millis(STEP)).await;
                if sender.send(1).await.is_err() {
                    return;
                }
            }
            sender.finish();
        };
        let (sum, ()) = tokio::join!(client.sum(numbers), send);
        assert_eq!(sum?, steps);
        Ok::<_, Status>(())
    };
    let repeated = async {
        // The other calls were sent before this call, so they are in flight once this call is answered.
        client.echo(Bytes::new(), 100).await?;
        println!("calling");
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(millis) {
            client.echo(Bytes::new(), STEP).await?;
        }
        Ok::<_, Status>(())
    };
    let (longest, ..) = tokio::try_join!(download, small, large, upload, repeated)?;
    println!("over\n{}", longest.as_millis());
    Ok(())
}
