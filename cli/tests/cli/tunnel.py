"""Runs the case in the first argument directly and through a tunnel, and compares the results."""

import asyncio
import atexit
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc

ROOMY = [("grpc.max_metadata_size", 1 << 20), ("grpc.max_receive_message_length", -1)]


def start(*command, stderr=None):
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, text=True)
    atexit.register(process.kill)
    return process.stdout


def compare(port, use):
    address = f"127.0.0.1:{port}"
    flags = "--bind", "127.0.0.1:0", "--allow-everyone"
    ticket = start("blixard", "expose", f"http://{address}", *flags).readline()
    proxy = start("blixard", "proxy", ticket.strip(), "--listen", "0").readline()
    direct, forwarded = use(address), use(proxy.strip().removeprefix("http://"))
    assert direct == forwarded, f"{direct!r:.300} became {forwarded!r:.300}"


def arrow():
    import pyarrow
    from pyarrow import flight

    class Store(flight.FlightServerBase):
        def do_put(self, context, descriptor, reader, writer):
            self.table = reader.read_all()

        def do_get(self, context, ticket):
            return flight.RecordBatchStream(self.table)

    def use(address):
        options = flight.FlightCallOptions(headers=[(b"authorization", b"t" * 7_500)])
        with flight.connect(f"grpc://{address}") as client:
            writer, _ = client.do_put(flight.FlightDescriptor.for_path("t"), table.schema, options)
            writer.write_table(table)
            writer.close()
            assert client.do_get(flight.Ticket(b"t"), options).read_all() == table

    table = pyarrow.table({"blob": [bytes([row]) * (1 << 20) for row in range(66)]})
    server = Store("grpc://127.0.0.1:0")
    compare(server.port, use)


def grpcio():
    def echo(request, context):
        long = [it for it in context.invocation_metadata() if it.key.startswith("x-")]
        context.set_compression(grpc.Compression.Deflate)
        context.set_trailing_metadata(long)
        if request == b"details":
            context.set_trailing_metadata([("grpc-status-details-bin", b"d" * 45_000)])
            context.abort(grpc.StatusCode.NOT_FOUND, "long details")
        if not request:
            context.abort(grpc.StatusCode.NOT_FOUND, "trace " * 3_000)
        context.send_initial_metadata(long)
        return request

    def use(address):
        method = grpc.insecure_channel(address, ROOMY).unary_unary("/t.S/Echo")
        long = [("x-token", "t" * 30_000), ("x-state-bin", bytes(range(256)) * 120)]
        results = []
        for compression in grpc.Compression:
            answer, call = method.with_call(b"tea" * 999, metadata=long, compression=compression)
            results.append((answer, call.initial_metadata(), call.trailing_metadata()))
        details = method.future(b"details").exception().trailing_metadata()
        results.append(details)
        failed = method.future(b"", metadata=long).exception()
        return failed.code(), failed.details(), failed.trailing_metadata(), results

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    handler = grpc.method_handlers_generic_handler("t.S", methods)
    server = grpc.server(ThreadPoolExecutor(2), [handler], options=ROOMY)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    compare(port, use)


def etcd():
    def etcdctl(address, *arguments, value=None):
        command = ["etcdctl", "--endpoints", address, "--command-timeout", "40s", *arguments]
        return subprocess.run(command, input=value, stdout=subprocess.PIPE, check=True).stdout

    async def watch(address):
        async with grpc.aio.insecure_channel(address) as channel:
            create = b"\x0a\x03\x0a\x01w"  # WatchRequest { create_request { key: "w" } }
            method = channel.unary_stream("/etcdserverpb.Watch/Watch")
            watches = []
            for _ in range(20):
                more = [method(create) for _ in range(500)]
                await asyncio.gather(*(it.read() for it in more))
                watches += more
            etcdctl(address, "put", "w", "changed")
            for it in watches:
                assert b"changed" in await it.read()

    def use(address):
        values = etcdctl(address, "get", "--prefix", "k")
        assert len(values) > 12 << 20
        asyncio.run(watch(address))
        return values

    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    url = f"http://127.0.0.1:{port}"
    listen = ["--listen-client-urls", url, "--listen-peer-urls", "http://127.0.0.1:0"]
    start("etcd", *listen, "--advertise-client-urls", url, stderr=subprocess.DEVNULL)
    for number in range(12):
        etcdctl(url, "put", f"k{number}", value=b"v" * (1 << 20))
    compare(port, use)


globals()[sys.argv[1]]()
