//! The service of `width.proto` in irpc, with the QUIC settings of blixard-rpc.

use std::sync::Arc;

use iroh::endpoint::Connection;
use irpc::{
    Client, WithChannels,
    channel::{mpsc, none::NoSender, oneshot},
    rpc::RemoteService,
    rpc_requests,
};
use serde::{Deserialize, Serialize};

use super::connection::{QUEUE, Remote, read_request};
use crate::{
    Outcome,
    messages::shapes::{Shape, for_shapes, pb},
    net::{Net, Quic},
    workloads::width::{Call, Caller, Case, ONE_WAY_BURST, caller, echo, expect},
};

macro_rules! service {
    ($($shape:ident $method:ident),*) => {
        #[rpc_requests(message = WidthMessage)]
        #[derive(Debug, Serialize, Deserialize)]
        enum Width {
            $(#[rpc(tx = oneshot::Sender<pb::$shape>)] #[wrap($shape)] $shape(pb::$shape),)*
            #[rpc(tx = NoSender)]
            #[wrap(Note)]
            Note(pb::Small),
            #[rpc(tx = mpsc::Sender<pb::Small>)]
            #[wrap(Download)]
            Download(pb::Small, u64),
            #[rpc(rx = mpsc::Receiver<pb::Small>, tx = oneshot::Sender<u64>)]
            #[wrap(Upload)]
            Upload(()),
        }

        async fn handle(message: WidthMessage) -> Outcome<()> {
            match message {
                $(WidthMessage::$shape(WithChannels { tx, inner, .. }) => tx.send(inner.0).await?,)*
                WidthMessage::Note(_) => {}
                WidthMessage::Download(WithChannels { tx, inner, .. }) => drop(tokio::spawn(async move {
                    for _ in 0..inner.1 {
                        tx.send(inner.0.clone()).await?;
                    }
                    Outcome::Ok(())
                })),
                WidthMessage::Upload(WithChannels { tx, mut rx, .. }) => drop(tokio::spawn(async move {
                    let mut count = 0;
                    while rx.recv().await?.is_some() {
                        count += 1;
                    }
                    Outcome::Ok(tx.send(count).await?)
                })),
            }
            Ok(())
        }

        fn unary(case: &Case, client: Client<Width>) -> Caller {
            match case.shape {
                $(Shape::$shape => echo(client, case.message(), |client, message| async move { Ok(client.rpc($shape(message)).await?) }),)*
            }
        }
    };
}

for_shapes!(service);

pub(crate) async fn start() -> Outcome<(String, Quic)> {
    let quic = Quic::serve(Net::LOOPBACK, ALPN, serve).await?;
    Ok((serde_json::to_string(&quic.server)?, quic))
}

async fn serve(connection: Connection) -> Outcome<()> {
    loop {
        let (send, mut recv) = connection.accept_bi().await?;
        let request = read_request(&mut recv).await?;
        handle(Width::with_remote_channels(request, recv, send)).await?;
    }
}

pub(crate) async fn prepare(case: &Case, address: &str) -> Outcome<Caller> {
    let mut quic = start().await?.1;
    quic.server = serde_json::from_str(address)?;
    let client = Client::<Width>::boxed(Remote(quic.connect().await?));
    let (case, quic, item) = (*case, Arc::new(quic), case.message::<pb::Small>());
    let call = match case.call {
        Call::OneWay => caller((client, item), |(client, item)| async move {
            for _ in 0..ONE_WAY_BURST {
                client.notify(Note(item.clone())).await?;
            }
            // The server reads the streams in order, so this response shows that it has handled the others.
            client.rpc(Empty(pb::Empty {})).await?;
            Ok(())
        }),
        Call::Download(count) => caller((client, item), move |(client, item)| async move {
            let mut items = client
                .server_streaming(Download(item, count), QUEUE)
                .await?;
            let mut received = 0;
            while items.recv().await?.is_some() {
                received += 1;
            }
            expect(received == count)
        }),
        Call::Upload(count) => caller((client, item), move |(client, item)| async move {
            let (items, answer) = client.client_streaming(Upload(()), QUEUE).await?;
            for _ in 0..count {
                items.send(item.clone()).await?;
            }
            drop(items);
            expect(answer.await? == count)
        }),
        Call::Connect => caller(Arc::clone(&quic), move |quic| async move {
            unary(&case, Client::boxed(Remote(quic.connect().await?)))().await
        }),
        Call::Unary | Call::AfterLarge => unary(&case, client),
    };
    // The connection needs its endpoint.
    Ok(Arc::new(move || {
        let _ = &quic;
        call()
    }))
}

const ALPN: &[u8] = b"irpc/width";
