"""Generated stubs on the blocking channel, against the Rust server."""

import queue
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from grpc_status import rpc_status
from probe import Note, ProbeStub
from support import GREET, PATIENCE, fails

every_shape = pytest.mark.parametrize("shape", ["Unary", "Download", "Upload", "Chat"])


def start(stub, shape, note, **options):
    method = getattr(stub, shape)
    request = iter([note]) if shape in ("Upload", "Chat") else note
    return getattr(method, "future", method)(request, **options)


def responses(call, shape):
    return list(call) if shape in ("Download", "Chat") else [call.result()]


@every_shape
def test_messages_metadata_and_deadline_arrive(stub, shape):
    metadata = (("x-a", "1"), ("x-a", "2"), ("x-b-bin", b"\0\xff"))
    for data in b"", b"abc", bytes(range(256)) * 4096:
        call = start(stub, shape, Note(data=data, count=1), metadata=metadata, timeout=1000)
        assert responses(call, shape) == [Note(data=data)]
        assert tuple(sorted(it for it in call.initial_metadata() if "x-" in it.key)) == metadata
        assert 800 < float(dict(call.trailing_metadata())["time"]) < 1100
        assert call.code() is grpc.StatusCode.OK
        assert not call.cancel()


def test_streams_keep_their_order(stub):
    notes = [Note(data=b"%1000d" % n) for n in range(500)]
    assert list(stub.Chat(iter(notes))) == notes
    assert stub.Upload(request_iterator=iter(notes)).data == b"".join(it.data for it in notes)
    assert list(stub.Chat(iter([]))) == []


def test_each_request_is_sent_at_once(stub):
    requests = queue.Queue()
    call = stub.Chat(iter(requests.get, None))
    for data in b"a", b"b":
        requests.put(Note(data=data))
        assert next(call).data == data
    requests.put(None)
    assert list(call) == []


@every_shape
def test_statuses_keep_code_message_and_details(stub, shape):
    for code in set(grpc.StatusCode) - {grpc.StatusCode.OK}:
        note = Note(code=code.value[0])
        with fails(code.name, "naïve") as caught:
            responses(start(stub, shape, note), shape)
        assert rpc_status.from_call(caught.value).details[0].value == note.SerializeToString()


def test_responses_precede_the_error(stub):
    call = stub.Download(Note(count=2, code=5))
    assert call.code() is grpc.StatusCode.NOT_FOUND
    assert [next(call), next(call)] == [Note(), Note()]
    with fails("NOT_FOUND"):
        next(call)


def test_unknown_method(connect, quickstart):
    with fails("UNIMPLEMENTED"):
        ProbeStub(connect(quickstart)).Unary(Note())


@every_shape
def test_deadlines_end_calls(connect, fake, shape):
    stub = ProbeStub(connect(fake.ticket))
    for timeout in -1, 0, 0.2:
        with fails("DEADLINE_EXCEEDED"):
            responses(start(stub, shape, Note(), timeout=timeout), shape)


@every_shape
@pytest.mark.parametrize("way", ["cancel", "drop", "close"])
def test_cancellation_reaches_the_handler(connect, ticket, hanging, shape, way):
    channel = connect(ticket)
    call = start(ProbeStub(channel), shape, Note(hang=True))
    ended = hanging()
    if way == "drop":
        del call
    else:
        (call.cancel if way == "cancel" else channel.close)()
        assert call.code() is grpc.StatusCode.CANCELLED
    assert ended.wait(PATIENCE)


def test_futures(connect, fake):
    future = ProbeStub(connect(fake.ticket)).Unary.future(Note())
    with pytest.raises(grpc.FutureTimeoutError):
        future.result(0.01)
    assert future.running() and future.cancel() and future.cancelled()
    with pytest.raises(grpc.FutureCancelledError):
        future.result()


def test_callbacks_may_call(stub):
    results = queue.Queue()
    future = stub.Unary.future(Note(data=b"a"), timeout=float("inf"))
    future.add_done_callback(lambda done: results.put(stub.Unary(done.result())))
    del future
    assert results.get(timeout=PATIENCE).data == b"a"


def test_threads_share_a_channel(stub):
    notes = [Note(data=b"%d" % n) for n in range(200)]
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(stub.Unary, notes)) == notes


def test_mistakes_of_the_caller_end_only_their_call(connect, quickstart, stub):
    with fails("UNKNOWN", "ZeroDivisionError"):
        stub.Upload(Note(count=1 // n) for n in (1, 0))
    with fails("INTERNAL", "serialize"):
        stub.Unary("text")
    with fails("INTERNAL", "deserialize"):
        connect(quickstart).unary_unary(GREET, None, int)(b"")
    with fails("INTERNAL", "deserialize"):
        next(connect(quickstart).unary_stream(GREET, None, int)(b""))
    for entry in ("X", "a"), ("", "a"), ("host", "a"), ("x", "é"), ("x", "a\n"):
        with pytest.raises(ValueError, match="invalid metadata"):
            stub.Unary(Note(), metadata=[entry])
    with pytest.raises(TypeError, match="pairs"):
        stub.Unary(Note(), metadata={"id": "a"})
    with pytest.raises(TypeError, match="credentials"):
        stub.Unary(Note(), credentials="a")
    assert stub.Unary(Note()) == Note()


def test_interceptors_and_readiness(connect, ticket):
    class Replace(grpc.UnaryUnaryClientInterceptor):
        def intercept_unary_unary(self, proceed, details, request):
            return proceed(details, Note(data=b"replaced", code=request.code))

    channel = grpc.intercept_channel(connect(ticket), Replace())
    grpc.channel_ready_future(channel).result(PATIENCE)
    stub = ProbeStub(channel)
    assert stub.Unary(Note()).data == b"replaced"
    with fails("NOT_FOUND"):
        stub.Unary(Note(code=5))
    channel.close()
    with pytest.raises(ValueError, match="closed"):
        stub.Unary(Note())
