"""Stubs of other versions than the server's."""

import sys

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from support import BLIXARD, PATIENCE, fails, output

from blixard_rpc._wire import outline

SHAPES = {
    (False, False): "unary_unary",
    (False, True): "unary_stream",
    (True, False): "stream_unary",
    (True, True): "stream_stream",
}


@pytest.fixture(scope="module")
def described(quickstart, tmp_path_factory):
    path = tmp_path_factory.mktemp("schema") / "greeter.binpb"
    output(BLIXARD, "describe", quickstart, "Greeter", "--save", path)
    return path.read_bytes()


@pytest.fixture
def file(described):
    return descriptor_pb2.FileDescriptorSet.FromString(described).file[-1]


def fields(file, message):
    return next(it for it in file.message_type if it.name == message).field


def call(channel, file, name):
    """Calls a method with one empty request, as a stub of this file would."""
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    method = pool.FindServiceByName("quickstart.v1.Greeter").methods_by_name[name]
    sent, received = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
    shape = getattr(channel, SHAPES[method.client_streaming, method.server_streaming])
    invoke = shape(f"/quickstart.v1.Greeter/{name}", sent.SerializeToString, received.FromString)
    result = invoke(iter([sent()]) if method.client_streaming else sent(), timeout=PATIENCE)
    return list(result) if method.server_streaming else result


@pytest.mark.parametrize("name", ["Greet", "Countdown", "Total", "Echo", "Note"])
def test_each_shape_is_compared(connect, quickstart, file, name):
    channel = connect(quickstart)
    for _ in range(2):
        call(channel, file, name)
    fields(file, f"Greeter{name}Request")[0].type = descriptor_pb2.FieldDescriptorProto.TYPE_SINT64
    with fails("FAILED_PRECONDITION", "the wire formats differ"):
        call(channel, file, name)


def test_swapped_numbers_are_refused(connect, quickstart, file):
    name, polite = fields(file, "GreeterGreetRequest")
    name.name, polite.name = polite.name, name.name
    name.json_name, polite.json_name = polite.json_name, name.json_name
    with fails("FAILED_PRECONDITION", "`GreeterGreetRequest.name: bool = 2`"):
        call(connect(quickstart), file, "Greet")


def test_fields_of_one_side_follow_protobuf(connect, quickstart, file):
    del fields(file, "GreeterGreetRequest")[1]
    fields(file, "Greeting").add(name="later", number=3, type="TYPE_BOOL")
    assert call(connect(quickstart), file, "Greet").text == "Hi, !"


@pytest.mark.parametrize("name", ["Greet", "Countdown", "Total"])
def test_a_schema_without_room_is_compared_in_part(connect, quickstart, file, name):
    request = fields(file, f"Greeter{name}Request")
    for number in range(10, 110):
        inner = file.message_type.add(name=f"Inner{number}")
        for at in range(1, 50):
            inner.field.add(name=f"field{at}", number=at, type="TYPE_BOOL")
        type_name = f".quickstart.v1.{inner.name}"
        request.add(name=f"inner{number}", number=number, type="TYPE_MESSAGE", type_name=type_name)
    channel = connect(quickstart)
    call(channel, file, name)
    request[0].type = descriptor_pb2.FieldDescriptorProto.TYPE_DOUBLE
    with fails("FAILED_PRECONDITION", "the wire formats differ"):
        call(channel, file, name)


def test_an_outline_stays_within_its_room():
    descriptor = descriptor_pb2.FileDescriptorSet.DESCRIPTOR
    for room_bytes in [*range(20, 3000, 37), sys.maxsize]:
        assert len(outline.encode(descriptor, None, room_bytes).structure) <= room_bytes
