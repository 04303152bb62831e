//! Compression of traits and of tonic's code, on both transports and through a relay.

use blixard_rpc::{
    CallOptions, Channel, Code, Context, Relay, Result, Router, SizeLimits, Streaming,
    call::Encoding,
    connect, iroh_service, serve,
    testing::{Simulation, simulate},
};
use futures_util::TryStreamExt as _;
use tokio::time::Instant;
use tonic::codec::CompressionEncoding::Gzip;

use super::{key, like_tonic::store, pb::shop::v1::kv_client::KvClient};

#[iroh_service(package = "echo.v1")]
pub(super) trait Echo {
    async fn one(&self, cx: &Context, text: String) -> Result<String> {
        if text.starts_with('s') {
            cx.compress_response(false);
        }
        Ok(text)
    }

    async fn many(&self, texts: Streaming<String>) -> Result<Streaming<String>> {
        Ok(texts)
    }
}

impl Echo for () {}

const LARGE: usize = 100_000;

/// Returns channels over iroh, over gRPC, and through a relay, on which a large plain message takes a second.
async fn channels(sim: &Simulation, router: Router) -> Result<[Channel; 3]> {
    let server = sim
        .host("server")
        .run(serve(router).bind("server:0").grpc("server:80").spawn())
        .await?;
    let iroh = connect(server.ticket()).await?;
    let relay = sim
        .host("relay")
        .run(
            serve(Router::new().fallback(Relay::new(iroh.clone())))
                .grpc("relay:80")
                .spawn(),
        )
        .await?;
    sim.throttle(&sim.host("test"), &sim.host("server"), LARGE as u64);
    Ok([
        iroh,
        connect(server.grpc_url().unwrap()).await?,
        connect(relay.grpc_url().unwrap()).await?,
    ])
}

/// Returns the number of large messages that have crossed the network without compression.
async fn plain_messages(call: impl Future<Output = ()>) -> u64 {
    let began = Instant::now();
    call.await;
    began.elapsed().as_secs()
}

#[test]
fn each_side_of_a_trait_decides_about_its_own_messages() {
    for (is_on, encoding) in [
        (true, Encoding::Zstd),
        (true, Encoding::Gzip),
        (false, Encoding::Deflate),
    ] {
        simulate(0, async |sim| {
            let router = Router::from(EchoServer::new(()));
            for channel in channels(
                &sim,
                if is_on {
                    router.compress(encoding)
                } else {
                    router
                },
            )
            .await?
            {
                let client = EchoClient::new(channel.compress(encoding));
                for (letter, request, response) in
                    [("a", true, is_on), ("a", false, is_on), ("s", true, false)]
                {
                    let (text, client) = (
                        letter.repeat(LARGE),
                        client.with(CallOptions::new().compress(request)),
                    );
                    let plain = plain_messages(async {
                        assert!(
                            client
                                .one(&Context::background(), text.clone())
                                .await
                                .unwrap()
                                == text
                        )
                    })
                    .await;
                    assert_eq!(plain, u64::from(!request) + u64::from(!response));
                }
                let texts = [0, LARGE, 5, LARGE].map(|it| "a".repeat(it));
                let plain = plain_messages(async {
                    let echoed = client
                        .many(Streaming::from_iter(texts.clone()))
                        .await
                        .unwrap();
                    assert!(echoed.try_collect::<Vec<_>>().await.unwrap() == texts);
                })
                .await;
                assert_eq!(plain, 2 * u64::from(!is_on));
            }
            Ok(())
        });
    }
}

#[test]
fn the_compression_of_tonic_stays_on() {
    simulate(0, async |sim| {
        let router = Router::new().add_tonic(store().accept_compressed(Gzip).send_compressed(Gzip));
        for channel in channels(&sim, router).await? {
            let mut client = KvClient::new(channel.into_tonic())
                .send_compressed(Gzip)
                .accept_compressed(Gzip);
            let sent = key(&"a".repeat(LARGE));
            let call = async {
                let entry = client
                    .watch(sent.clone())
                    .await
                    .unwrap()
                    .into_inner()
                    .message()
                    .await;
                assert!(entry.unwrap().unwrap().key == Some(sent));
            };
            assert_eq!(plain_messages(call).await, 0);
        }
        Ok(())
    });
}

#[test]
fn limits_apply_to_the_decompressed_size() {
    simulate(0, async |sim| {
        let router =
            Router::from(EchoServer::new(())).limits(SizeLimits::new().max_message_bytes(LARGE));
        for channel in channels(&sim, router.compress(Encoding::Zstd)).await? {
            let client = EchoClient::new(channel.compress(Encoding::Zstd));
            let status = client
                .one(&Context::background(), "a".repeat(5 * LARGE))
                .await
                .unwrap_err();
            assert!(
                status.code() == Code::ResourceExhausted
                    && status.message().contains("decompressed"),
                "{status}"
            );
            client
                .one(&Context::background(), "s".repeat(LARGE))
                .await?;
        }
        Ok(())
    });
}
