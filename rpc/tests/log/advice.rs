//! Warnings that name a remedy.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    io::{Read as _, pipe},
    sync::Arc,
    time::Duration,
};

use blixard_rpc::{Memory, iroh_service};

#[iroh_service]
trait Jobs {
    #[rpc(oneway)]
    async fn work(&self, seconds: u64);
}

impl Jobs for () {
    async fn work(&self, seconds: u64) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_holds_up_others_is_told_how_to_overlap() {
    for (jobs, is_told) in [(&[60][..], false), (&[1, 1, 1, 1], false), (&[60, 0], true)] {
        let (mut reader, writer) = pipe().unwrap();
        let log = tracing_subscriber::fmt().with_writer(Arc::new(writer));
        let logging = tracing::subscriber::set_default(log.finish());
        let client = JobsClient::new(Memory::new(JobsServer::new(())));
        for seconds in jobs {
            client.work(*seconds).await;
        }
        client.flush().await.unwrap();
        drop(logging);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(
            text.contains("#[rpc(oneway, concurrent)]"),
            is_told,
            "{text}"
        );
    }
}
