"""An ordinary grpcio server for expose.rs. It prints its port, and runs until its input is closed."""

import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from google.protobuf.wrappers_pb2 import StringValue


def greet(request, context):
    return StringValue(value=f"Hello from Python, {request.value}!")


def spell(request, context):
    return (StringValue(value=letter) for letter in request.value)


# Code from protoc would register the methods in the same way. Each message has one string, like StringValue.
codec = StringValue.FromString, StringValue.SerializeToString
methods = {
    "Greet": grpc.unary_unary_rpc_method_handler(greet, *codec),
    "Spell": grpc.unary_stream_rpc_method_handler(spell, *codec),
}
server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("expose.v1.Greeter", methods)])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
sys.stdin.read()
