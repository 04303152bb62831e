//! The size limit applies to the content of a message, not to its encoding. All transports accept the same messages.

use blixard_harness::net;
use blixard_rpc::{
    CallOptions, Channel, Code, Dispatch, Memory, Result, Router, Streaming,
    call::{Encoding, Request, Response},
    codec::Codec,
    iroh_service, message,
    transport::grpc::{GrpcConnector, GrpcServer},
};
use bytes::Bytes;

const MAX_MESSAGE_BYTES: usize = 10 << 20;

/// A row of a wide table with 41 fields, few of which are set.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Row {
    id: u64,
    name: String,
    size_bytes: u64,
    texts: Texts,
    more: Texts,
    others: Texts,
    lists: Lists,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Texts {
    a: Option<String>,
    b: Option<String>,
    c: Option<String>,
    d: Option<String>,
    e: Option<String>,
    f: Option<String>,
    g: Option<String>,
    h: Option<String>,
    i: Option<String>,
    j: Option<String>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Lists {
    a: Vec<String>,
    b: Vec<u64>,
    c: Vec<u8>,
    d: Vec<String>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Table {
    rows: Vec<Row>,
}

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
struct Chunk {
    name: String,
    data: Bytes,
    checksum: Option<u64>,
}

#[iroh_service(package = "sizes.v1")]
trait Sizes {
    async fn bytes(&self, data: Bytes) -> Result<Bytes>;
    async fn text(&self, text: String) -> Result<String>;
    async fn chat(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>>;
    #[rpc(max_message = "1KiB")]
    async fn small_bytes(&self, data: Bytes) -> Result<Bytes>;
    #[rpc(max_message = "1KiB")]
    async fn small_vec(&self, data: Vec<u8>) -> Result<Vec<u8>>;
    #[rpc(max_message = "1KiB")]
    async fn small_chunk(&self, chunk: Chunk) -> Result<Chunk>;
    #[rpc(max_message = "1KiB")]
    async fn small_text(&self, text: String) -> Result<String>;
    #[rpc(max_message = "1KiB")]
    async fn small_chat(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>>;
    async fn table(&self, table: Table) -> Result<Table>;
    async fn tables(&self, tables: Streaming<Table>) -> Result<Streaming<Table>>;
}

struct Echo;

impl Sizes for Echo {
    async fn bytes(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }

    async fn text(&self, text: String) -> Result<String> {
        Ok(text)
    }

    async fn chat(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
        Ok(items)
    }

    async fn small_bytes(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }

    async fn small_vec(&self, data: Vec<u8>) -> Result<Vec<u8>> {
        Ok(data)
    }

    async fn small_chunk(&self, chunk: Chunk) -> Result<Chunk> {
        Ok(chunk)
    }

    async fn small_text(&self, text: String) -> Result<String> {
        Ok(text)
    }

    async fn small_chat(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
        Ok(items)
    }

    async fn table(&self, table: Table) -> Result<Table> {
        Ok(table)
    }

    async fn tables(&self, tables: Streaming<Table>) -> Result<Streaming<Table>> {
        Ok(tables)
    }
}

/// Sends requests in protobuf, as between nodes of different versions.
struct InProtobuf<D>(D);

impl<D: Dispatch> Dispatch for InProtobuf<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        self.0.dispatch(request).await
    }
}

/// Runs a test over each transport.
async fn over_each_transport(test: impl AsyncFn(&str, SizesClient<Channel>)) {
    let router = Router::new().add(SizesServer::new(Echo));
    for codec in [Codec::Protobuf, Codec::Postcard] {
        let memory = Memory::new(router.clone()).with_codec(codec);
        let name = format!("memory, {codec:?}");
        test(&name, SizesClient::new(Channel::new(memory))).await;
    }

    let server = net::serve(router.clone()).await;
    let connection = net::dial(&server).await;
    connection.hello().await.unwrap();
    test("iroh", SizesClient::new(Channel::new(connection.clone()))).await;
    let connection = Channel::new(InProtobuf(connection));
    test("iroh, protobuf", SizesClient::new(connection)).await;

    for encodings in [&[][..], Encoding::ALL] {
        let router = match encodings.first() {
            Some(encoding) => router.clone().compress(*encoding),
            None => router.clone(),
        };
        let server = GrpcServer::new(router).accept_compressed(encodings);
        let server = server.bind("127.0.0.1:0").await.unwrap();
        let connector = GrpcConnector::new().accept_compressed(encodings);
        let address = server.local_addr().unwrap();
        let mut channel = Channel::new(connector.dial(&address.into()).await.unwrap());
        if let Some(encoding) = encodings.first() {
            channel = channel.compress(*encoding);
        }
        test(&format!("gRPC, {encodings:?}"), SizesClient::new(channel)).await;
    }
}

#[track_caller]
fn check<T>(name: &str, result: Result<T>, passes: bool, limit_bytes: usize) {
    match result {
        Ok(_) => assert!(passes, "{name}: one byte over {limit_bytes} passes"),
        Err(status) => {
            assert!(!passes, "{name}: {limit_bytes} bytes do not pass: {status}");
            assert_eq!(status.code(), Code::ResourceExhausted, "{name}: {status}");
            let (over, limit) = (limit_bytes + 1, limit_bytes);
            for says in [
                &format!("{over} bytes"),
                &format!("{limit} bytes"),
                "stream",
            ] {
                assert!(status.message().contains(says), "{name}: {status}");
            }
        }
    }
}

#[tokio::test]
async fn the_limit_applies_to_the_content() {
    over_each_transport(async |name, client| {
        let stream = async |items: Result<Streaming<Bytes>>| items?.collect().await;
        for (over, passes) in [(0, true), (1, false)] {
            let limit = MAX_MESSAGE_BYTES;
            let data = Bytes::from(vec![7; limit + over]);
            let text = "x".repeat(limit + over);
            check(name, client.bytes(data.clone()).await, passes, limit);
            check(name, client.text(text).await, passes, limit);
            let items = Streaming::from_iter([Bytes::new(), data]);
            let items = stream(client.chat(items).await).await;
            check(name, items, passes, limit);

            let limit = 1024;
            let data = Bytes::from(vec![7; limit + over]);
            let text = "x".repeat(limit + over);
            check(name, client.small_bytes(data.clone()).await, passes, limit);
            check(name, client.small_vec(data.to_vec()).await, passes, limit);
            check(name, client.small_text(text.clone()).await, passes, limit);
            let items = Streaming::from_iter([Bytes::new(), data.clone()]);
            let items = stream(client.small_chat(items).await).await;
            check(name, items, passes, limit);
            // A higher limit of the client does not change the limit of the server.
            let client = client.with(CallOptions::new().max_message_bytes(1 << 20));
            check(name, client.small_bytes(data).await, passes, limit);
            check(name, client.small_text(text).await, passes, limit);
        }
    })
    .await;
}

/// Tests sizes around the limit, where the encodings of a struct differ by a few bytes.
#[tokio::test]
async fn all_transports_accept_the_same_structs() {
    let passed = std::sync::Mutex::new(Vec::new());
    over_each_transport(async |_, client| {
        let mut passes = Vec::new();
        for missing in 0..12 {
            let chunk = Chunk {
                data: vec![7; 1024 - missing].into(),
                ..Chunk::default()
            };
            passes.push(client.small_chunk(chunk).await.is_ok());
        }
        passed.lock().unwrap().push(passes);
    })
    .await;
    let passed = passed.into_inner().unwrap();
    assert!(passed[0].contains(&true) && passed[0].contains(&false));
    assert!(
        passed.iter().all(|passes| *passes == passed[0]),
        "{passed:?}"
    );
}

#[tokio::test]
async fn wide_structs_with_few_set_fields_are_accepted() {
    assert!(size_of::<Row>() > 800);
    over_each_transport(async |name, client| {
        let table = Table {
            rows: (0..20_000)
                .map(|id| Row {
                    id,
                    name: format!("row {id}"),
                    size_bytes: 1 << 30,
                    ..Row::default()
                })
                .collect(),
        };
        let back = client.table(table.clone()).await;
        let back = back.unwrap_or_else(|status| panic!("{name}: {status}"));
        assert!(back == table, "{name}");
        let tables = client.tables(Streaming::from_iter([table])).await.unwrap();
        let tables = tables.collect().await;
        let tables = tables.unwrap_or_else(|status| panic!("{name}: {status}"));
        assert_eq!(tables[0].rows.len(), 20_000, "{name}");
    })
    .await;
}
