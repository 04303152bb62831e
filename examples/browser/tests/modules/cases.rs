//! Test cases that run in a page. Each case receives the ticket of the native server.

use std::time::Duration;

use blixard_rpc::{
    CallOptions, Code, ConnectClient as _, NetworkConfig, Streaming,
    codec::Codec,
    connect,
    observe::TraceContext,
    serve,
    testing::conformance::{self, Connected, Queued},
    transport::iroh::IrohPeer,
};
use browser_tests::{Echo as _, EchoClient, EchoServer, Echoing, Probe as _, ProbeClient};
use iroh::EndpointAddr;
use iroh_tickets::endpoint::EndpointTicket;
use n0_future::time::{Instant, sleep, timeout};
use wasm_bindgen::prelude::*;

/// Size of the queues of a call on a stream of its own.
const MAX_CALL_QUEUE_BYTES: usize = 4 * ((64 << 10) + 4);

const STREAM_WINDOW_BYTES: u32 = 512 << 10;

type Outcome = Result<(), JsError>;

#[wasm_bindgen]
extern "C" {
    #[wasm_bindgen(js_name = reportError)]
    fn report_error(error: JsValue);
}

#[wasm_bindgen(start)]
fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        report_error(JsError::new(&panic.to_string()).into())
    }));
}

#[wasm_bindgen]
pub fn conformance_names() -> Vec<String> {
    conformance::names().map(str::to_owned).collect()
}

/// Runs a case of the conformance suite. A case shares memory with its handlers, so they run in the
/// page too, on a second endpoint. All packets pass the relay.
#[wasm_bindgen]
pub async fn conformance(ticket: String, name: String) -> Outcome {
    let network = NetworkConfig::new().reach_of(ticket.parse::<IrohPeer>()?.address());
    conformance::run_async(&name, async |router| {
        // An existing endpoint keeps the small windows of the native tests, which the cases fill many times.
        let endpoint = network.endpoint().bind().await.unwrap();
        let client = endpoint.id().into();
        let server = serve(router).network(network).spawn().await.unwrap();
        let channel = connect(server.ticket()).endpoint(endpoint).await.unwrap();
        // The cases expect the codec that follows from the hello, which precedes any answer.
        EchoClient::new(channel.clone())
            .echo(Vec::new())
            .await
            .unwrap_err();
        Connected {
            channel,
            codec: Codec::Postcard,
            client,
            ahead_bytes: STREAM_WINDOW_BYTES as usize + MAX_CALL_QUEUE_BYTES,
            queued: Queued::Unknown("a channel does not report the queues of its connection"),
            keep: Box::new(server),
        }
    })
    .await;
    Ok(())
}

#[wasm_bindgen]
pub fn trace_context() -> String {
    TraceContext::generate(true).to_string()
}

#[wasm_bindgen]
pub async fn shapes(ticket: String) -> Outcome {
    let channel = connect(ticket).await?;
    let (echo, probe) = (EchoClient::new(channel.clone()), ProbeClient::new(channel));
    for bytes in [0, 64, 1 << 20] {
        assert!(echo.echo(vec![1; bytes]).await? == vec![1; bytes]);
    }
    assert_eq!(probe.count(3).await?.collect().await?, [0, 1, 2]);
    assert_eq!(probe.sum(Streaming::from_iter(1..=100)).await?, 5050);
    let (sender, requests) = Streaming::strict_channel(1);
    let mut responses = probe.mirror(requests).await?;
    for number in 0..3 {
        sender.send(number).await?;
        assert_eq!(responses.next().await.transpose()?, Some(number));
    }
    probe.linger().await;
    until_guards(&probe, 1).await?;
    until_guards(&probe, 0).await
}

#[wasm_bindgen]
pub async fn deadlines(ticket: String) -> Outcome {
    let probe = ProbeClient::connect(ticket).await?;
    let (began, short) = (Instant::now(), Duration::from_millis(200));
    let late = probe.with(CallOptions::new().deadline(short)).hang().await;
    assert_eq!(late.unwrap_err().code(), Code::DeadlineExceeded);
    assert!(began.elapsed() >= short);
    // The milliseconds of 30 days overflow the argument of `setTimeout`.
    let patient = probe.with(CallOptions::new().deadline(Duration::from_hours(24 * 30)));
    assert!(timeout(short, patient.hang()).await.is_err());
    until_guards(&probe, 0).await
}

#[wasm_bindgen]
pub async fn cancellation(ticket: String) -> Outcome {
    let probe = ProbeClient::connect(ticket).await?;
    let caller = probe.clone();
    let call = n0_future::task::spawn(async move { caller.hang().await });
    until_guards(&probe, 1).await?;
    call.abort();
    until_guards(&probe, 0).await
}

#[wasm_bindgen]
pub async fn call_back(ticket: String) -> Outcome {
    let probe = ProbeClient::connect(ticket)
        .offer(EchoServer::new(Echoing))
        .await?;
    assert_eq!(
        probe
            .call_back(&blixard_rpc::Context::background(), vec![1, 2])
            .await?,
        [1, 2]
    );
    Ok(())
}

#[wasm_bindgen]
pub async fn reconnection(ticket: String) -> Outcome {
    let probe = ProbeClient::connect(ticket).await?;
    probe.restart().await?;
    while probe.channel().state().is_connected() {
        sleep(POLL_INTERVAL).await;
    }
    until_guards(&probe, 0).await
}

/// Connects to the server with another relay in its ticket, or with none.
#[wasm_bindgen]
pub async fn connect_through(ticket: String, relay: Option<String>) -> Outcome {
    let peer = ticket.parse::<IrohPeer>()?;
    let direct = peer.address().ip_addrs().copied();
    let mut address = direct.fold(EndpointAddr::new(peer.id()), EndpointAddr::with_ip_addr);
    assert!(
        !address.is_empty(),
        "a key alone would be refused before any relay is tried"
    );
    if let Some(relay) = relay {
        address = address.with_relay_url(relay.parse()?);
    }
    connect(EndpointTicket::new(address)).await?;
    Ok(())
}

async fn until_guards(probe: &ProbeClient, count: u32) -> Outcome {
    while probe.guards().await? != count {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

const POLL_INTERVAL: Duration = Duration::from_millis(10);
