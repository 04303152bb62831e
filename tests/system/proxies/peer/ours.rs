//! Our client: a pooled channel with default settings.

use blixard_rpc::{
    CallOptions, Channel, Pool, Result,
    transport::grpc::{GrpcConnector, GrpcPeer},
};

use crate::{
    load::{Client, Held, Method, PATIENCE, TEXT},
    serve::{Echo as _, EchoClient, LONG},
};

pub(crate) struct Ours(EchoClient);

impl Client for Ours {
    fn new(address: &str) -> Self {
        let peer: GrpcPeer = format!("http://{address}").parse().expect("an address");
        let pool = Pool::new(GrpcConnector::new());
        Self(EchoClient::new(Channel::new(pool.channel(peer))))
    }

    async fn call(&self, method: Method) -> Result<Held, String> {
        let client = self.0.with(CallOptions::new().deadline(PATIENCE));
        let answered = async {
            Ok(match method {
                Method::Say => (client.say(TEXT.into()).await?, None),
                Method::Slowly => (client.slowly(TEXT.into()).await?, None),
                Method::Listen => {
                    let mut stream = client.listen(TEXT.into()).await?;
                    let first = stream.next().await.transpose()?;
                    (first.unwrap_or_default(), Some(Box::new(stream) as _))
                }
                Method::Refuse => match client.refuse(TEXT.into()).await {
                    Err(status) if status.message() == TEXT.repeat(LONG) => (TEXT.into(), None),
                    ended => (ended.map(|()| "nothing".into())?, None),
                },
            })
        };
        let answered: Result<(String, Held)> = answered.await;
        match answered {
            Ok((text, held)) if text == TEXT => Ok(held),
            Ok((text, _)) => Err(format!("answered {text:?}")),
            Err(status) => Err(status.to_string()),
        }
    }
}
