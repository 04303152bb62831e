//! Protocol violations by clients: the reaction of the server, and the effect on the connection. Other connections are never affected.

use blixard_harness::limits;
use blixard_harness::net::{dial, serve, soon};
use blixard_rpc::{Code, Message, Metadata, codec::Codec, schema::Fingerprint, wire::Hello};
use bytes::Bytes;

use crate::transport::iroh::hostile::{
    raw::{
        DATA, END, ERROR, HELLO_ID, NONE, ONEWAY, PING, PONG, POSTCARD, PROTOBUF, PROTOCOL,
        REQUEST, RESPONSE, RawClient, Reply, bytes_message, call, data, end, frame, head,
        head_with, header, hello, lane_request, path, ping, request, tree_message, whole_call,
        written,
    },
    target::{Seen, Target, TargetClient},
};

/// Expected reaction of the server.
enum Expected {
    /// The server closes the connection, with a reason that contains this text.
    Closed(&'static str),
    /// The server resets the stream. The connection continues.
    Reset,
    /// The call ends with this code and a message that contains this text. The connection continues.
    Status(Code, &'static str),
    /// The server answers the call as usual.
    Answer,
}

struct Case {
    name: &'static str,
    /// Bytes that the client writes to a new stream.
    bytes: Vec<u8>,
    /// Whether the client then ends the stream.
    finish: bool,
    expected: Expected,
}

fn case(name: &'static str, bytes: Vec<u8>, expected: Expected) -> Case {
    Case {
        name,
        bytes,
        finish: false,
        expected,
    }
}

fn truncated(name: &'static str, bytes: Vec<u8>, expected: Expected) -> Case {
    Case {
        finish: true,
        ..case(name, bytes, expected)
    }
}

const ID: u128 = 0x0123_4567_89ab_8def_8123_4567_89ab_cdef;

async fn check(cases: Vec<Case>) {
    let server = serve(Seen::default().router()).await;
    let honest = TargetClient::new(dial(&server).await);
    for Case {
        name,
        bytes,
        finish,
        expected,
    } in cases
    {
        // Each case has a connection of its own. Until its response was acknowledged, the server may count an earlier call as in flight and
        // its id as in use.
        let raw = RawClient::dial(&server).await;
        let reply = raw.send_and_read(&bytes, finish).await;
        let closed = match expected {
            Expected::Closed(reason) => {
                let (code, text) = raw.closed().await;
                assert_eq!(code, PROTOCOL, "{name}: {text}");
                assert!(text.contains(reason), "{name}: {text}");
                true
            }
            Expected::Reset => {
                assert_eq!(reply, Reply::Reset(2), "{name}");
                false
            }
            Expected::Status(code, part) => {
                let Reply::Status(actual, text) = &reply else {
                    panic!("{name}: {reply:?}");
                };
                assert_eq!(*actual, code, "{name}: {text}");
                assert!(text.contains(part), "{name}: {text}");
                false
            }
            Expected::Answer => {
                assert_eq!(reply, Reply::Response(bytes_message(b"hi")), "{name}");
                false
            }
        };
        if !closed {
            raw.still_works().await;
        }
        let answer = soon(honest.echo(Bytes::from_static(b"honest"))).await;
        assert_eq!(answer.unwrap(), "honest", "after: {name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_first_frames() {
    let version = |version: u8| {
        let mut bytes = request(ID, "Echo");
        bytes[0] = version;
        bytes
    };
    let sized = |kind, codec, length| header(kind, codec, 0, length, ID);
    let over_head = u32::try_from(limits::MAX_HEAD_BYTES + 1).unwrap();
    let over_payload = u32::try_from(limits::MAX_PAYLOAD_BYTES + 1).unwrap();
    check(vec![
        case("the call itself", whole_call(ID), Expected::Answer),
        case("version 0", version(0), Expected::Closed("version 0")),
        case(
            "version 2",
            version(2),
            Expected::Closed("version 2, but this side speaks version 1"),
        ),
        case(
            "version of another protocol",
            b"GET / HTTP/1.1\r\nHost: example.org\r\n\r\n".to_vec(),
            Expected::Closed("version 71"),
        ),
        case(
            "type 0",
            sized(0, NONE, 0),
            Expected::Closed("unknown frame type 0"),
        ),
        case(
            "type 8",
            sized(8, NONE, 0),
            Expected::Closed("unknown frame type 8"),
        ),
        case("codec 3", sized(REQUEST, 3, 0), Expected::Closed("codec 3")),
        case(
            "no codec where a codec is required",
            sized(REQUEST, NONE, 0),
            Expected::Closed("codec 0"),
        ),
        case(
            "a codec where none is allowed",
            sized(PING, PROTOBUF, 0),
            Expected::Closed("codec 2"),
        ),
        case(
            "unknown flag",
            header(REQUEST, PROTOBUF, 2, 0, ID),
            Expected::Closed("flags 0b00000010"),
        ),
        case(
            "one-way ping",
            header(PING, NONE, ONEWAY, 0, ID),
            Expected::Closed("flags 0b00000001"),
        ),
        case(
            "request of 64 KiB and 1",
            sized(REQUEST, PROTOBUF, over_head),
            Expected::Closed("payload of 65537 bytes, the limit is 65536"),
        ),
        case(
            "ping of 64 KiB and 1",
            sized(PING, NONE, over_head),
            Expected::Closed("the limit is 65536"),
        ),
        case(
            "data over its limit",
            sized(DATA, PROTOBUF, over_payload),
            Expected::Closed("the limit is 10567700"),
        ),
        case(
            "data of 4 GiB",
            sized(DATA, PROTOBUF, u32::MAX),
            Expected::Closed("payload of 4294967295 bytes"),
        ),
        case(
            "response",
            frame(RESPONSE, PROTOBUF, ID, &[]),
            Expected::Closed("unexpected first frame"),
        ),
        case(
            "error",
            frame(ERROR, NONE, ID, &[]),
            Expected::Closed("unexpected first frame"),
        ),
        case(
            "data",
            data(ID, &[b"x"]),
            Expected::Closed("unexpected StreamData frame"),
        ),
        case(
            "announced data",
            sized(DATA, PROTOBUF, 10 << 20),
            Expected::Closed("unexpected StreamData frame"),
        ),
        case("end", end(ID), Expected::Closed("unexpected first frame")),
        case(
            "pong",
            frame(PONG, NONE, ID, &[]),
            Expected::Closed("unexpected first frame"),
        ),
        truncated("nothing", Vec::new(), Expected::Reset),
        truncated(
            "a truncated header",
            request(ID, "Echo")[..23].to_vec(),
            Expected::Reset,
        ),
        truncated(
            "a header alone",
            request(ID, "Echo")[..24].to_vec(),
            Expected::Reset,
        ),
        truncated(
            "a truncated payload",
            request(ID, "Echo")[..30].to_vec(),
            Expected::Reset,
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_heads_and_hellos() {
    let request_with = |head: &[u8]| frame(REQUEST, PROTOBUF, ID, head);
    let entries = |count: usize, entry: &[u8]| {
        let mut bytes = head("Echo");
        (0..count).for_each(|_| bytes.extend_from_slice(entry));
        request_with(&bytes)
    };
    let mut longest = Metadata::new();
    longest
        .append_bin("k-bin", vec![0; limits::MAX_METADATA_BYTES])
        .unwrap();
    let services = |count: usize| {
        // More services than a valid hello may contain.
        written(|out| {
            hello().encode(out);
            for _ in 0..count {
                out.extend_from_slice(&[0x22, 21, 0x0a, 1, b's', 0x12, 16]);
                out.extend_from_slice(&Fingerprint([0; 16]).0);
            }
        })
    };
    let ping_with = |payload: &[u8]| frame(PING, NONE, HELLO_ID, payload);
    let other_version = written(|out| {
        Hello {
            version: 2,
            ..hello()
        }
        .encode(out)
    });
    check(vec![
        case(
            "id of zero",
            request(0, "Echo"),
            Expected::Closed("request id is zero"),
        ),
        case(
            "head of invalid bytes",
            request_with(&[0xff; 40]),
            Expected::Closed("malformed request head"),
        ),
        case(
            "no path",
            request_with(&[]),
            Expected::Closed("malformed method path"),
        ),
        case(
            "path without a slash",
            request_with(&head_with("Echo", &Metadata::new())),
            Expected::Closed("malformed method path"),
        ),
        case(
            "path that is not UTF-8",
            request_with(&[0x0a, 2, b'/', 0xff]),
            Expected::Closed("malformed request head"),
        ),
        case(
            "path of 1 KiB and 1",
            request_with(&head_with(
                &format!("/{}", "x".repeat(1024)),
                &Metadata::new(),
            )),
            Expected::Closed("payload of 1025 bytes, the limit is 1024"),
        ),
        case(
            "number of no service",
            request_with(&[0x28, 0x80, 0x80, 0x04]),
            Expected::Closed("malformed method number"),
        ),
        case(
            "number of no method",
            request_with(&[0x28, 0xff, 0x01]),
            Expected::Closed("malformed method number"),
        ),
        case(
            "number of 5 bytes and more",
            request_with(&[0x28, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]),
            Expected::Closed("malformed method number"),
        ),
        case(
            "129 entries",
            entries(129, &[0x1a, 3, 0x0a, 1, b'k']),
            Expected::Closed("the limit is 8192"),
        ),
        case(
            "10 000 empty entries",
            entries(10_000, &[0x1a, 0]),
            Expected::Closed("malformed metadata"),
        ),
        case(
            "an entry of 8 KiB",
            request_with(&head_with(&path("Echo"), &longest)),
            Expected::Closed("the limit is 8192"),
        ),
        case(
            "a key in capitals",
            entries(1, &[0x1a, 3, 0x0a, 1, b'K']),
            Expected::Closed("malformed metadata"),
        ),
        case(
            "a value of control characters",
            entries(1, &[0x1a, 6, 0x0a, 1, b'k', 0x12, 1, 0]),
            Expected::Closed("malformed metadata"),
        ),
        case(
            "unknown priority",
            request_with(&[head("Echo"), vec![0x20, 9]].concat()),
            Expected::Closed("malformed priority"),
        ),
        case(
            "hello of invalid bytes",
            ping_with(&[0xff; 40]),
            Expected::Closed("malformed hello"),
        ),
        case("empty hello", ping_with(&[]), Expected::Closed("version 0")),
        case(
            "hello of version 2",
            ping_with(&other_version),
            Expected::Closed("version 2"),
        ),
        case(
            "hello of unknown priority",
            ping_with(&[8, 1, 16, 9]),
            Expected::Closed("malformed priority"),
        ),
        case(
            "hello with 513 services",
            ping_with(&services(513)),
            Expected::Closed("the limit is 65536"),
        ),
        case(
            "hello with a service without a name",
            ping_with(&[8, 1, 0x22, 0]),
            Expected::Closed("malformed service in a hello"),
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn violations_on_a_stream_of_its_own() {
    let begun = |rest: Vec<u8>| [request(ID, "Echo"), rest].concat();
    let hi = bytes_message(b"hi");
    let counting = |rest: Vec<u8>| [request(ID, "Count"), data(ID, &[&hi]), rest].concat();
    let postcard_data = frame(DATA, POSTCARD, ID, &[1, 0]);
    let missing = written(|out| out.extend_from_slice(&[0xff, 0xff, 0xff, 0x7f]));
    let deep = tree_message(100_000);
    let one = |method: &str, codec: u8, message: &[u8]| {
        let mut data = data(ID, &[message]);
        data[2] = codec;
        [frame(REQUEST, codec, ID, &head(method)), data, end(ID)].concat()
    };
    let status = Expected::Status;
    check(vec![
        case(
            "unknown method",
            request(ID, "Nothing"),
            Expected::Status(Code::Unimplemented, "Nothing"),
        ),
        case(
            "unknown service",
            frame(
                REQUEST,
                PROTOBUF,
                ID,
                &head_with("/a.B/C", &Metadata::new()),
            ),
            Expected::Status(Code::Unimplemented, "a.B"),
        ),
        case(
            "path of one part",
            frame(REQUEST, PROTOBUF, ID, &head_with("/a", &Metadata::new())),
            Expected::Status(Code::Unimplemented, "/a"),
        ),
        case(
            "a second request",
            begun(request(ID, "Echo")),
            status(Code::Internal, "unexpected frame in a call's stream"),
        ),
        case(
            "a ping inside",
            begun(frame(PING, NONE, ID, &[])),
            status(Code::Internal, "malformed checkpoint"),
        ),
        case(
            "an error inside",
            begun(frame(ERROR, NONE, ID, &[])),
            status(Code::Internal, "unexpected frame in a call's stream"),
        ),
        case(
            "data in another codec",
            begun(postcard_data),
            status(Code::Internal, "codec"),
        ),
        case(
            "version 2 inside",
            begun([&[2][..], &data(ID, &[&hi])[1..]].concat()),
            status(Code::Internal, "version 2"),
        ),
        case(
            "data over its limit",
            begun(header(DATA, PROTOBUF, 0, 10_567_701, ID)),
            status(Code::ResourceExhausted, "the limit is 10485760"),
        ),
        case(
            "a message longer than its frame",
            begun(frame(DATA, PROTOBUF, ID, &[5, 0])),
            status(Code::Internal, "malformed message length"),
        ),
        case(
            "a message longer than the limit",
            begun(frame(DATA, PROTOBUF, ID, &missing)),
            status(Code::ResourceExhausted, "the limit is 10567696"),
        ),
        case(
            "65537 messages in one frame",
            counting([data(ID, &vec![&[][..]; (64 << 10) + 1]), end(ID)].concat()),
            status(Code::ResourceExhausted, "65537 bytes, the limit is 65536"),
        ),
        case(
            "small messages of 10 MiB together",
            counting([data(ID, &vec![&hi[..]; 2 << 20]), end(ID)].concat()),
            status(
                Code::ResourceExhausted,
                "10485760 bytes, the limit is 65536",
            ),
        ),
        case(
            "an end of invalid bytes",
            begun([data(ID, &[&hi]), frame(END, NONE, ID, &[0xff; 9])].concat()),
            status(Code::Internal, "malformed response head"),
        ),
        truncated(
            "no explicit end",
            begun(data(ID, &[&hi])),
            status(Code::Cancelled, "without saying so"),
        ),
        truncated(
            "no explicit end of a request stream",
            counting(Vec::new()),
            status(Code::Cancelled, "without saying so"),
        ),
        truncated(
            "a truncated message",
            begun(data(ID, &[&hi])[..26].to_vec()),
            status(Code::Cancelled, "without saying so"),
        ),
        case(
            "an item of invalid bytes",
            counting([data(ID, &[&[0xff; 3]]), end(ID)].concat()),
            status(Code::Internal, "Count"),
        ),
        case(
            "a second request in a stream",
            counting(request(ID, "Count")),
            status(Code::Internal, "unexpected frame"),
        ),
        case(
            "no message",
            begun(end(ID)),
            status(Code::Unimplemented, "no message"),
        ),
        case(
            "two messages",
            begun([data(ID, &[&hi, &hi]), end(ID)].concat()),
            status(Code::Unimplemented, "more than one message"),
        ),
        case(
            "the header of a second message",
            begun([data(ID, &[&hi]), header(DATA, PROTOBUF, 0, 10 << 20, ID)].concat()),
            status(Code::Unimplemented, "more than one message"),
        ),
        case(
            "an invalid message",
            one("Tree", PROTOBUF, &[0xff; 9]),
            status(Code::Internal, "Tree"),
        ),
        case(
            "a message 100 000 deep",
            one("Tree", PROTOBUF, &deep),
            status(Code::ResourceExhausted, "deep"),
        ),
        case(
            "a message 60 000 deep, postcard",
            one("Tree", POSTCARD, &[1; 60_000]),
            status(Code::ResourceExhausted, "deep"),
        ),
        case(
            "four billion units in five bytes",
            one("Units", POSTCARD, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
            status(Code::ResourceExhausted, "max_decoded_bytes"),
        ),
        case(
            "a postcard message of another schema",
            one("Tree", POSTCARD, &[7; 20]),
            status(Code::Internal, "Tree"),
        ),
        case("the same id as before", whole_call(ID), Expected::Answer),
        case(
            "frames after the end",
            [whole_call(ID), whole_call(ID)].concat(),
            Expected::Answer,
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_with_the_maximum_number_of_messages_is_accepted() {
    let server = serve(Seen::default().router()).await;
    let raw = RawClient::dial(&server).await;
    let empty = data(ID, &vec![&[][..]; 64 << 10]);
    let call = [request(ID, "Count"), empty.clone(), empty, end(ID)].concat();
    let count = written(|out| Message::encode(&(128_u64 << 10), Codec::Protobuf, out).unwrap());
    assert_eq!(
        raw.send_and_read(&call, false).await,
        Reply::Response(count)
    );
    raw.still_works().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn violations_on_a_lane() {
    let lane = |rest: Vec<u8>| [ping(), rest].concat();
    let hi = bytes_message(b"hi");
    let echo = |id| lane_request(id, "Echo", &hi);
    let with_head = |head: &[u8]| lane(frame(REQUEST, PROTOBUF, ID, &call(head, &hi)));
    check(vec![
        case(
            "data",
            lane(data(ID, &[&hi])),
            Expected::Closed("unexpected frame type"),
        ),
        case(
            "more data than the credit of a stream on the lane",
            lane(
                [
                    frame(
                        REQUEST,
                        PROTOBUF,
                        ID,
                        &call(&[&head("Echo")[..], &[10 << 3, 1]].concat(), &[]),
                    ),
                    data(ID, &[&[0; 9000]]),
                    data(ID, &[&[0; 9000]]),
                ]
                .concat(),
            ),
            Expected::Closed("beyond the credit"),
        ),
        case(
            "a bundle of calls that are not one-way",
            lane(frame(
                REQUEST,
                PROTOBUF,
                ID,
                &call(&[&head("Echo")[..], &[12 << 3, 1]].concat(), &[0, 0]),
            )),
            Expected::Closed("malformed bundle"),
        ),
        case(
            "response",
            lane(frame(RESPONSE, PROTOBUF, ID, &[])),
            Expected::Closed("unexpected frame type"),
        ),
        case(
            "end",
            lane(end(ID)),
            Expected::Closed("unexpected frame type"),
        ),
        case(
            "pong",
            lane(frame(PONG, NONE, ID, &[])),
            Expected::Closed("unexpected frame type"),
        ),
        case(
            "a second hello",
            lane(ping()),
            Expected::Closed("unexpected frame type"),
        ),
        case(
            "version 2",
            lane([&[2][..], &echo(ID)[1..]].concat()),
            Expected::Closed("version 2"),
        ),
        case(
            "id of zero",
            lane(echo(0)),
            Expected::Closed("request id is zero or already in use"),
        ),
        case(
            "id in use",
            lane([lane_request(ID, "Park", &hi), echo(ID)].concat()),
            Expected::Closed("already in use"),
        ),
        case(
            "id in use by the same method",
            lane([lane_request(ID, "Park", &hi), lane_request(ID, "Park", &hi)].concat()),
            Expected::Closed("already in use"),
        ),
        case(
            "number of no service",
            with_head(&[0x28, 0x80, 0x80, 0x04]),
            Expected::Closed("malformed method number"),
        ),
        case(
            "method by its number",
            with_head(&[0x28, 0]),
            Expected::Answer,
        ),
        case(
            "an id again, after its call",
            lane([echo(ID), echo(ID)].concat()),
            Expected::Answer,
        ),
        case(
            "head longer than its frame",
            lane(frame(REQUEST, PROTOBUF, ID, &[5, 0])),
            Expected::Closed("malformed head length"),
        ),
        case(
            "empty request",
            lane(frame(REQUEST, PROTOBUF, ID, &[])),
            Expected::Closed("malformed head length"),
        ),
        case(
            "head of invalid bytes",
            with_head(&[0xff; 9]),
            Expected::Closed("malformed request head"),
        ),
        case(
            "request of 64 KiB and 1",
            lane(header(REQUEST, PROTOBUF, 0, (64 << 10) + 1, ID)),
            Expected::Closed("the limit is 65536"),
        ),
        truncated(
            "a truncated request",
            lane(echo(ID)[..30].to_vec()),
            Expected::Closed("ended without an explicit end"),
        ),
        case(
            "unknown method",
            lane(lane_request(ID, "Nothing", &[])),
            Expected::Status(Code::Unimplemented, "Nothing"),
        ),
        case(
            "an invalid message",
            lane(lane_request(ID, "Tree", &[0xff; 9])),
            Expected::Status(Code::Internal, "Tree"),
        ),
        case(
            "a message 30 000 deep",
            lane(lane_request(ID, "Tree", &tree_message(15_000))),
            Expected::Status(Code::ResourceExhausted, "deep"),
        ),
        case(
            "cancelling an unknown call",
            lane([frame(ERROR, NONE, 77, &[]), echo(ID)].concat()),
            Expected::Answer,
        ),
        case(
            "cancelling with invalid bytes",
            lane([frame(ERROR, NONE, 77, &[0xff; 99]), echo(ID)].concat()),
            Expected::Answer,
        ),
        case(
            "10 000 pings",
            lane([frame(PING, NONE, 5, &[]).repeat(10_000), echo(ID)].concat()),
            Expected::Answer,
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_unidirectional_stream_closes_the_connection() {
    let server = serve(Seen::default().router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let mut send = soon(raw.connection.open_uni()).await.unwrap();
    soon(send.write_all(&whole_call(ID))).await.unwrap();
    let (code, reason) = raw.closed().await;
    assert_eq!(
        (code, reason.as_str()),
        (PROTOCOL, "unexpected one-way stream")
    );
    assert_eq!(
        soon(honest.echo(Bytes::from_static(b"hi"))).await.unwrap(),
        "hi"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_in_use_on_another_stream_closes_the_connection() {
    let server = serve(Seen::default().router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let _parked = raw.open(&request(ID, "Count")).await;
    // Either of the two requests may arrive first.
    let _again = raw.open(&request(ID, "Count")).await;
    let (code, reason) = raw.closed().await;
    assert_eq!(code, PROTOCOL);
    assert!(reason.contains("already in use"), "{reason}");
    assert_eq!(
        soon(honest.echo(Bytes::from_static(b"hi"))).await.unwrap(),
        "hi"
    );
}
