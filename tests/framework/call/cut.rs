//! A stream ends without an error only if it is complete.

use std::{future::pending, time::Duration};

use blixard_harness::net::soon;
use blixard_rpc::{Code, Result, Status, Streaming, iroh_service, serve};
use futures_util::stream;
use tokio::sync::{mpsc, oneshot};

use super::work::Way;

#[iroh_service]
trait Files {
    async fn store(&self, parts: Streaming<u32>) -> Result<Streaming<u32>>;
}

/// Reads each upload in a task, and reports all that this task reads.
struct Disk(mpsc::UnboundedSender<Option<Result<u32>>>);

impl Files for Disk {
    async fn store(&self, mut parts: Streaming<u32>) -> Result<Streaming<u32>> {
        let read = self.0.clone();
        tokio::spawn(async move {
            for _ in 0..2 {
                read.send(parts.next().await).unwrap();
            }
        });
        Ok(Streaming::new(stream::pending()))
    }
}

#[tokio::test]
async fn the_end_of_a_server_does_not_complete_an_upload() {
    for way in [Way::Iroh, Way::Grpc, Way::Tonic] {
        let (sender, mut read) = mpsc::unbounded_channel();
        let server = serve(FilesServer::new(Disk(sender)))
            .bind("127.0.0.1:0")
            .grpc("127.0.0.1:0")
            .grace(Duration::ZERO)
            .spawn()
            .await
            .unwrap();
        let parts = Streaming::spawn(1, async |out| {
            out.send(1).await?;
            pending().await
        });
        let _unread = FilesClient::new(way.to(&server).await)
            .store(parts)
            .await
            .unwrap();
        assert!(matches!(soon(read.recv()).await, Some(Some(Ok(1)))));
        soon(server.shutdown()).await;
        let end = soon(read.recv()).await.unwrap();
        assert!(matches!(end, Some(Err(_))), "{way:?}: {end:?}");
    }
}

#[tokio::test]
async fn a_sender_that_outlives_its_producer_must_finish() {
    for finishes in [true, false] {
        let (escape, escaped) = oneshot::channel();
        let numbers = Streaming::<u32, Status>::spawn(4, async |out| {
            drop(out.clone());
            escape.send(out).unwrap();
            Ok(())
        });
        let out = escaped.await.unwrap();
        out.send(1).await.unwrap();
        if finishes {
            out.finish()
        } else {
            drop(out)
        }
        assert_eq!(
            numbers.collect().await.map_err(|status| status.code()),
            if finishes {
                Ok(vec![1])
            } else {
                Err(Code::Unknown)
            }
        );
    }
}
