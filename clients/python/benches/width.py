"""The Python side of `peers width`: makes one echo call for each line of its input.

The first line has the settings as JSON. Neither stack serializes, because both would use the same
package for protobuf.
"""

import contextlib
import json
import sys
from collections.abc import Callable, Iterator

import grpc

import blixard_rpc


@contextlib.contextmanager
def method(target: str, path: str) -> Iterator[Callable[[bytes], bytes]]:
    """Connects to a ticket with blixard_rpc, or with grpcio to an address and its certificate."""
    if not target.startswith("["):
        with blixard_rpc.Channel(target) as ours:
            yield ours.unary_unary(path)
        return
    address, certificate = json.loads(target)
    trust = grpc.ssl_channel_credentials(certificate.encode())
    options = [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", 10 << 20)]
    with grpc.secure_channel(address, trust, options) as theirs:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = theirs.unary_unary(path)
        yield call


def main() -> None:
    target, path, numbers = json.loads(sys.stdin.readline())
    request = bytes(numbers)
    with method(target, path) as call:
        for _ in sys.stdin:
            print(len(call(request)), flush=True)


if __name__ == "__main__":
    main()
