//! What handlers can do with their streams and their context.

use std::time::Duration;

use blixard_rpc::{
    CallOptions, Code, Context, Priority, ResponseMetadata, Status, Streaming, middleware::Measure,
    observe::Metrics, testing::Simulation,
};
use tokio::time::{sleep, timeout};

use super::rig::{DIRECT, Rig};
use crate::{
    caller::{Caller, SLACK},
    nodes::Style,
    script::{Scripted as _, ScriptedClient},
    settings::{MS, SECOND},
};

/// Returns a client whose calls give up instead of hanging.
fn client(caller: &Caller) -> ScriptedClient {
    ScriptedClient::new(caller.channel.clone()).with(60 * SECOND)
}

/// Each message of a conversation leaves at once, and the end of a call reaches the sender of its requests.
pub async fn conversation(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, &Style::ALL, |_| {}).await;
    let (caller, cx, ending) = (rig.caller(), &Context::background(), rig.below(4));
    let (seen, mut ends) = tokio::sync::mpsc::unbounded_channel();
    rig.script(async move |_, mut texts| {
        let first = texts.next().await.unwrap()?;
        let (out, answers) = Streaming::strict_channel(1);
        // This task outlives the handler, and must learn how the requests have ended.
        blixard_rpc::spawn(async move {
            let mut next = Some(Ok(first));
            while let Some(Ok(text)) = &next
                && text != "bye"
            {
                let _ = out.send(text.clone()).await;
                next = texts.next().await;
            }
            out.finish();
            seen.send(next.map(|it| it.is_ok()))
        });
        Ok(answers)
    });
    rig.hosts[caller.from]
        .run(Box::pin(async {
            let (out, texts) = Streaming::strict_channel(1);
            let mut answers = timeout(SLACK, client(&caller).talk(cx, texts))
                .await
                .unwrap()
                .unwrap();
            for _ in 0..5 {
                let text = "x".repeat(rig.pick(&[0, 9, 9, 70_000]));
                out.send(text.clone()).await.unwrap();
                assert!(
                    timeout(SLACK, answers.next())
                        .await
                        .unwrap()
                        .unwrap()
                        .unwrap()
                        == text
                );
                sleep(MS * rig.pick(&[0, 0, 4000])).await;
            }
            match ending {
                0 => {
                    out.finish();
                    return assert!(answers.next().await.is_none());
                }
                1 => {
                    out.send("bye".into()).await.unwrap();
                    assert!(answers.collect().await.unwrap().is_empty());
                }
                2 => drop(answers),
                _ => {
                    rig.reset(&rig.hosts[0], rig.host());
                    answers.collect().await.unwrap_err();
                }
            }
            timeout(SLACK, out.closed()).await.unwrap();
        }))
        .await;
    assert_eq!(
        timeout(SLACK, ends.recv()).await.unwrap().unwrap(),
        [None, Some(true), Some(false), Some(false)][ending]
    );
    rig
}

/// A stream is complete only if its producer says so, and only `UNAVAILABLE` resumes it.
pub async fn producers(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |_| {}).await;
    let (client, cx) = (client(&rig.caller()), &Context::background());
    for ending in 0..6 {
        let produce = move || {
            if ending > 2 {
                let (out, texts) = Streaming::strict_channel(2);
                let other = out.clone();
                out.try_send("a".to_owned()).unwrap();
                out.finish();
                match ending {
                    3 => other.finish(),
                    4 => drop(other),
                    _ => drop(blixard_rpc::spawn(
                        other.fail(Status::not_found("as planned")),
                    )),
                }
                return texts;
            }
            Streaming::spawn(1, async move |out| {
                out.send("a".to_owned()).await?;
                match ending {
                    0 => Ok(()),
                    1 => Err(Status::not_found("as planned")),
                    _ => std::panic::resume_unwind(Box::new("as planned")),
                }
            })
        };
        rig.script(async move |_, _| Ok(produce()));
        let mut texts = client.talk(cx, Streaming::empty()).await.unwrap();
        assert_eq!(
            (
                &*texts.next().await.unwrap().unwrap(),
                texts.next().await.is_none()
            ),
            ("a", ending % 3 == 0)
        );
        rig.script(async |_, texts| Ok(Streaming::from_iter(texts.collect().await?)));
        assert_eq!(
            async { client.talk(cx, produce()).await?.collect().await }
                .await
                .is_ok(),
            ending % 3 == 0
        );
    }
    rig.script(async |_, texts| {
        let from = texts.collect().await?.concat() + "a";
        let code = if from.len() < 9 {
            Code::Unavailable
        } else {
            Code::NotFound
        };
        Ok(Streaming::new(futures_util::stream::iter([
            Ok(from),
            Err(Status::new(code, "as planned")),
        ])))
    });
    let mut resumed = Streaming::resume(
        String::new(),
        async move |from| {
            client
                .talk(&Context::background(), Streaming::from_iter([from]))
                .await
        },
        String::clone,
    );
    for length in 1..10 {
        assert_eq!(
            timeout(SECOND, resumed.next())
                .await
                .unwrap()
                .unwrap()
                .unwrap()
                .len(),
            length
        );
    }
    assert_eq!(
        resumed.next().await.unwrap().unwrap_err().code(),
        Code::NotFound
    );
    rig
}

/// Calls with the context of a handler end with it, also in another task, and continue its trace. Handlers learn of a shutdown.
pub async fn inheritance(sim: &Simulation) -> Rig {
    let mut rig = Rig::warm(sim, DIRECT, |_| {}).await;
    let (client, cx) = (client(&rig.forward()), &Context::background());
    let (contexts, mut received) = tokio::sync::mpsc::unbounded_channel();
    rig.script(async move |cx, _| {
        contexts.send(cx.clone()).unwrap();
        Ok(Streaming::spawn(1, async move |_out| {
            cx.shutting_down().await;
            assert!(cx.is_shutting_down());
            Err(Status::aborted("as planned"))
        }))
    });
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let outer = client
        .with(
            CallOptions::new()
                .deadline(5 * SECOND)
                .metadata("traceparent", trace)
                .metadata("secret", "s")
                .priority(Priority::High),
        )
        .talk(cx, Streaming::empty())
        .await
        .unwrap();
    let (parent, own, is_stream) = (
        received.recv().await.unwrap(),
        SECOND * rig.pick(&[3, 9]),
        rig.one_in(2),
    );
    let child = if rig.one_in(2) {
        client.with(&parent).with(own)
    } else {
        client.with(own).with(&parent)
    };
    let child = rig.host().spawn(async move {
        let cx = &Context::background();
        if is_stream {
            child
                .talk(cx, Streaming::empty())
                .await?
                .collect()
                .await
                .map(drop)
        } else {
            child.ask(cx, String::new()).await.map(drop)
        }
    });
    let inner = received.recv().await.unwrap();
    assert!(
        inner.remaining().unwrap().abs_diff(own.min(5 * SECOND)) < SLACK
            && !inner.is_shutting_down()
            && inner.priority() == Priority::High
    );
    assert_eq!(
        (
            &inner.metadata().get("traceparent").unwrap()[..35],
            inner.metadata().get("secret")
        ),
        (&trace[..35], None)
    );
    sleep(SECOND).await;
    assert!(!parent.is_cancelled());
    drop(outer);
    timeout(SLACK, inner.cancelled()).await.unwrap();
    assert_eq!(child.await.unwrap().unwrap_err().code(), Code::Cancelled);
    timeout(MS, client.ask(&parent, String::new()))
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(
        client
            .with(Duration::ZERO)
            .ask(cx, String::new())
            .await
            .unwrap_err()
            .code(),
        Code::DeadlineExceeded
    );
    let waiting = client.talk(cx, Streaming::empty()).await.unwrap();
    sleep(SLACK).await;
    assert_eq!(received.len(), 1);
    rig.shut_down(0).await.unwrap();
    assert_eq!(waiting.collect().await.unwrap_err().code(), Code::Aborted);
    rig.replace(0, Duration::ZERO).await;
    rig
}

/// Metadata, errors, limits and compression of single calls.
pub async fn options(sim: &Simulation) -> Rig {
    let rig = Rig::warm(sim, DIRECT, |it| {
        it.encoding = Some(blixard_rpc::call::Encoding::Zstd)
    })
    .await;
    let (received, cx, metrics) = (
        ResponseMetadata::new(),
        &Context::background(),
        Metrics::new(),
    );
    let client = client(&rig.forward().layer(&Measure::client(&metrics))).with(
        CallOptions::new()
            .capture(&received)
            .metadata("a", "1")
            .metadata_bin("b-bin", vec![0, 255]),
    );
    let is_stream = rig.one_in(2);
    let call = async |options: CallOptions, bytes| {
        let (client, text) = (client.with(options), "x".repeat(bytes));
        if is_stream {
            Ok(client
                .talk(cx, Streaming::from_iter([text]))
                .await?
                .collect()
                .await?
                .concat())
        } else {
            client.ask(cx, text).await
        }
    };
    rig.throttle(&rig.hosts[0], rig.host(), 50_000);
    for _ in 0..2 {
        let ([request, response], began) = ([rig.one_in(2), rig.one_in(2)], rig.elapsed());
        rig.script(async move |cx, texts| {
            if !response {
                cx.compress_response(false);
            }
            let texts = texts.collect().await?;
            assert_eq!(cx.request_was_compressed(), request);
            Ok(Streaming::from_iter(texts))
        });
        call(
            if request {
                CallOptions::new()
            } else {
                CallOptions::new().compress(false)
            },
            55_000,
        )
        .await
        .unwrap();
        assert_eq!(
            (rig.elapsed() - began).as_secs(),
            u64::from(!request) + u64::from(!response)
        );
    }
    assert_eq!(
        metrics
            .render()
            .lines()
            .filter(|it| it.contains("_bytes_total{") && it.contains("} 1100"))
            .count(),
        2,
        "the metrics miss bytes"
    );
    rig.heal();
    let (code, is_late) = (Code::from_number(rig.random(1..17) as u32), rig.one_in(2));
    rig.script(async move |cx, _| {
        assert_eq!(
            (
                cx.metadata().get("a"),
                &cx.metadata().get_bin("b-bin").unwrap()[..]
            ),
            (Some("1"), &[0, 255][..])
        );
        cx.set_trailer("tail", "t")?;
        let status =
            Status::new(code, "100% f\u{e4}lsch\n").with_detail(blixard_rpc::status::Detail {
                type_url: "a/b.C".into(),
                value: vec![8, 1].into(),
            });
        if is_late {
            Ok(Streaming::new(futures_util::stream::iter([
                Ok(String::new()),
                Err(status),
            ])))
        } else {
            Err(status)
        }
    });
    let status = call(CallOptions::new().metadata("long", "x".repeat(7000)), 0)
        .await
        .unwrap_err();
    assert_eq!(
        (
            status.code(),
            status.message(),
            &status.details()[0].value[..],
            received.trailers().get("tail")
        ),
        (code, "100% f\u{e4}lsch\n", &[8, 1][..], Some("t"))
    );
    rig.script(async |_, texts| {
        Ok(Streaming::from_iter([texts
            .collect()
            .await?
            .concat()
            .repeat(2)]))
    });
    for options in [
        CallOptions::new().metadata("long", "x".repeat(9000)),
        CallOptions::new().max_message_bytes(1500),
    ] {
        assert_eq!(
            call(options, 1000).await.unwrap_err().code(),
            Code::ResourceExhausted
        );
    }
    assert_eq!(
        (
            call(CallOptions::new(), 1000).await.unwrap().len(),
            received.trailers().get("tail"),
            rig.dials()
        ),
        (2000, None, 1)
    );
    rig
}
