"""Compares unary echo calls with a raw echo on the `iroh` package, and with grpcio over TLS.

Each server and each sample has its own process, and the stacks take turns in every round. All
stacks exchange the same bytes, without serializers. The raw client and the channels call a server
on the `iroh` package, so that only the protocol differs. `asyncio-to-rust` calls a real server.
"""

import argparse
import asyncio
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import iroh

import blixard_rpc
from blixard_rpc._link import fast_copy
from blixard_rpc._link.quic import ALPN, Stream
from blixard_rpc._wire.fields import field, read_prefixed
from blixard_rpc._wire.frames import HELLO_ID, Kind, encode
from blixard_rpc._wire.limits import Limits
from blixard_rpc._wire.status import Unavailable

PATH = "/bench.v1.Bench/Echo"
# Bytes of a message, and calls in flight.
CASES = [(64, 1), (64, 64), (1 << 20, 1)]
# Each client, with its server. The first one is the baseline.
STACKS = {
    "raw": "raw",
    "raw-slow-copy": "raw",
    "asyncio": "framed",
    "blocking": "framed",
    "asyncio-to-rust": "rust",
    "grpcio-tls": "grpcio",
}


async def bind():
    options = iroh.EndpointOptions(
        preset=iroh.preset_minimal(), bind_addr="127.0.0.1:0", alpns=[ALPN]
    )
    return await iroh.Endpoint.bind(options)


async def echo_raw(stream):
    """Echoes a stream. Both sides drop a stream to finish it, which is faster than `finish`."""
    await stream.send().write_all(await stream.recv().read_to_end(2 << 20))


async def echo_framed(stream):
    """Echoes the unary calls on a lane or on a stream."""
    stream, limits, is_lane = Stream(stream), Limits(), False
    with contextlib.suppress(Unavailable):
        while True:
            kind, id, payload = await stream.read(limits)
            if kind == Kind.PING:
                is_lane = True
                hello = field(1, 1) + field(3, 1024) if id == HELLO_ID else b""
                await stream.write(encode(Kind.PONG, id, hello))
            elif is_lane:
                _, at = read_prefixed(payload, 0)
                await stream.write(encode(Kind.RESPONSE, id, b"\0" + payload[at:]))
            elif kind == Kind.STREAM_DATA:
                head, end = encode(Kind.RESPONSE, id), encode(Kind.STREAM_END, id)
                await stream.write(b"".join([head, encode(kind, id, payload), end]))
                break
    stream.release()


async def serve_iroh(protocol):
    echo = echo_raw if protocol == "raw" else echo_framed

    async def accept(connection):
        with contextlib.suppress(iroh.IrohError):
            while True:
                tasks.create_task(echo(await connection.accept_bi()))

    fast_copy.install()
    endpoint = await bind()
    print(iroh.EndpointTicket.from_addr(endpoint.addr()), flush=True)
    async with asyncio.TaskGroup() as tasks:
        while incoming := await endpoint.accept_next():
            tasks.create_task(accept(await (await incoming.accept()).connect()))


async def serve_grpcio():
    async def echo(request, context):
        return request

    _, service, method = PATH.split("/")
    methods = {method: grpc.unary_unary_rpc_method_handler(echo)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler(service, methods)])
    identity = Path("key.pem").read_bytes(), Path("cert.pem").read_bytes()
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([identity]))
    await server.start()
    print(f"127.0.0.1:{port}", flush=True)
    await server.wait_for_termination()


@contextlib.asynccontextmanager
async def open_client(stack, target):
    """Yields a function that makes one call."""
    if stack == "blocking":
        with blixard_rpc.Channel(target) as channel:
            yield channel.unary_unary(PATH)
    elif stack.startswith("asyncio"):
        async with blixard_rpc.aio.Channel(target) as channel:
            yield channel.unary_unary(PATH)
    elif stack == "grpcio-tls":
        trust = grpc.ssl_channel_credentials(Path("cert.pem").read_bytes())
        async with grpc.aio.secure_channel(target, trust, [("grpc.enable_http_proxy", 0)]) as it:
            yield it.unary_unary(PATH)
    else:
        if stack == "raw":
            fast_copy.install()
        endpoint = await bind()
        address = iroh.EndpointTicket.from_string(target).endpoint_addr()
        connection = await endpoint.connect(address, ALPN)

        async def call(request):
            stream = await connection.open_bi()
            send, recv = stream.send(), stream.recv()
            await send.write_all(request)
            del stream, send
            return await recv.read_to_end(2 << 20)

        yield call
        await endpoint.close()


async def sample(stack, target, size, callers, seconds):
    """Prints the calls per second, and the client's processor time for one call."""
    request, callers = field(1, b"a" * int(size)), int(callers)

    async def repeat(until):
        count = 0
        while not count or time.monotonic() < until:
            response = call(request) if stack == "blocking" else await call(request)
            assert len(response) == len(request)
            count += 1
        return count

    def start(until):
        work = repeat(until)
        return asyncio.to_thread(asyncio.run, work) if stack == "blocking" else work

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(callers))
    async with open_client(stack, target) as call:
        # The first pass warms up.
        for duration in 0.3, float(seconds):
            began, used = time.monotonic(), time.process_time()
            count = sum(await asyncio.gather(*(start(began + duration) for _ in range(callers))))
        print(count / (time.monotonic() - began), (time.process_time() - used) / count)


def role(*arguments):
    return [sys.executable, __file__, "--role", *map(str, arguments)]


@contextlib.contextmanager
def serving(command):
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.kill()


def as_ticket(peer):
    key, addresses = iroh.EndpointId.from_string(peer["id"]), [it["Ip"] for it in peer["addrs"]]
    return str(iroh.EndpointTicket.from_addr(iroh.EndpointAddr(key, None, addresses)))


def compare(targets, rounds, seconds):
    print("| bytes | in flight | stack | calls/s | relative to raw (range) | client µs/call |")
    print("|--:|--:|---|--:|--:|--:|")
    for size, callers in CASES:
        samples = {stack: [] for stack in STACKS}
        for number in range(rounds):
            for stack in reversed(STACKS) if number % 2 else STACKS:
                command = role("sample", stack, targets[STACKS[stack]], size, callers, seconds)
                samples[stack].append(list(map(float, subprocess.check_output(command).split())))
        for stack, found in samples.items():
            rate, cost = map(statistics.median, zip(*found, strict=True))
            ratios = [it[0] / raw[0] for it, raw in zip(found, samples["raw"], strict=True)]
            ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
            print(f"| {size} | {callers} | {stack} | {rate:.1f} | {ratio} | {cost * 1e6:.0f} |")
    print(f"Medians of {rounds} rounds; load average {os.getloadavg()[0]:.1f}.")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.5, help="duration of a sample")
    parser.add_argument("--role", nargs="+", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.role:
        name, *arguments = options.role
        asyncio.run(
            {"iroh": serve_iroh, "grpcio": serve_grpcio, "sample": sample}[name](*arguments)
        )
        return
    peers = Path(os.environ["BLIXARD_PROGRAMS"], "peers").resolve()
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        certify = (
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem"
            " -subj /CN=echo -addext subjectAltName=IP:127.0.0.1"
        )
        subprocess.run(certify.split(), check=True, capture_output=True)
        with (
            serving([peers, "serve", "ours-iroh"]) as rust,
            serving(role("iroh", "raw")) as raw,
            serving(role("iroh", "framed")) as framed,
            serving(role("grpcio")) as grpcio,
        ):
            targets = {
                "rust": as_ticket(json.loads(rust)),
                "raw": raw,
                "framed": framed,
                "grpcio": grpcio,
            }
            compare(targets, options.rounds, options.seconds)


if __name__ == "__main__":
    main()
