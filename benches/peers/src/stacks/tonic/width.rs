//! The service of `width.proto` in tonic, over TCP.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Identity, Server, ServerTlsConfig, server::TcpIncoming},
};

use crate::{
    Outcome,
    messages::shapes::{
        Shape, for_shapes,
        pb::{self, width_client::WidthClient, width_server::WidthServer},
    },
    net::{
        Net,
        tls::{NAME, Secrets},
    },
    workloads::width::{Call, Caller, Case, caller, echo, expect},
};

type Answer<T> = Result<Response<T>, Status>;

macro_rules! service {
    ($($shape:ident $method:ident),*) => {
        #[tonic::async_trait]
        impl pb::width_server::Width for () {
            type DownloadStream = BoxStream<'static, Result<pb::Small, Status>>;

            $(async fn $method(&self, request: Request<pb::$shape>) -> Answer<pb::$shape> {
                Ok(Response::new(request.into_inner()))
            })*

            async fn download(&self, request: Request<pb::Small>) -> Answer<Self::DownloadStream> {
                let item = request.into_inner();
                Ok(Response::new(stream::iter(0..item.id).map(move |_| Ok(item.clone())).boxed()))
            }

            async fn upload(&self, request: Request<Streaming<pb::Small>>) -> Answer<pb::Small> {
                let (mut items, mut count) = (request.into_inner(), pb::Small::default());
                while items.message().await?.is_some() {
                    count.id += 1;
                }
                Ok(Response::new(count))
            }
        }

        fn unary(case: &Case, client: WidthClient<Channel>) -> Caller {
            match case.shape {
                $(Shape::$shape => echo(client, case.message::<pb::$shape>(), |mut client, message| async move {
                    Ok(client.$method(message).await?.into_inner())
                }),)*
            }
        }
    };
}

for_shapes!(service);

/// Returns the URL. With TLS, it returns the address and the certificate as JSON.
pub(crate) fn start(has_tls: bool) -> Outcome<String> {
    let incoming = TcpIncoming::bind(Net::LOOPBACK.bind())?.with_nodelay(Some(true));
    let (mut server, bound) = (Server::builder(), incoming.local_addr()?);
    let mut address = format!("http://{bound}");
    if has_tls {
        let Secrets {
            certificate, key, ..
        } = Secrets::shared()?;
        server = server
            .tls_config(ServerTlsConfig::new().identity(Identity::from_pem(certificate, key)))?;
        address = serde_json::to_string(&(format!("{NAME}:{}", bound.port()), certificate))?;
    }
    let service = WidthServer::new(()).max_decoding_message_size(MAX_BYTES);
    tokio::spawn(server.add_service(service).serve_with_incoming(incoming));
    Ok(address)
}

async fn connect(address: String) -> Outcome<WidthClient<Channel>> {
    Ok(
        WidthClient::new(Channel::from_shared(address)?.connect().await?)
            .max_decoding_message_size(MAX_BYTES),
    )
}

pub(crate) async fn prepare(case: &Case, address: &str) -> Outcome<Caller> {
    let (case, client) = (*case, connect(address.to_owned()).await?);
    let item: pb::Small = case.message();
    Ok(match case.call {
        Call::Download(count) => caller((client, item), move |(mut client, item)| async move {
            let items = client.download(pb::Small { id: count, ..item }).await?;
            let (mut items, mut received) = (items.into_inner(), 0);
            while items.message().await?.is_some() {
                received += 1;
            }
            expect(received == count)
        }),
        Call::Upload(count) => caller((client, item), move |(mut client, item)| async move {
            let items = stream::iter(0..count).map(move |_| item.clone());
            expect(client.upload(items).await?.into_inner().id == count)
        }),
        Call::Connect => caller(address.to_owned(), move |address| async move {
            unary(&case, connect(address).await?)().await
        }),
        _ => unary(&case, client),
    })
}

const MAX_BYTES: usize = 10 << 20;
