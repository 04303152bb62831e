"""Makes all kinds of calls to `released-peer`, with the Python client in PYTHONPATH.

The argument is a ticket.
"""

import asyncio
import os
import sys

import blixard_rpc.aio
import grpc
import pytest
from google.protobuf.wrappers_pb2 import StringValue, UInt32Value
from grpc_status import rpc_status

SERVICE = "/released.v1.Shapes/"
TEXTS = (StringValue.SerializeToString, StringValue.FromString)
NUMBERS = (UInt32Value.SerializeToString, UInt32Value.FromString)
LINES = [StringValue(value=it) for it in ("Grüße", "", "x" * 2**20)]
COUNTED = [UInt32Value(value=it) for it in range(100)]


def check_blocking(ticket):
    with blixard_rpc.Channel(ticket) as channel:
        echo = channel.unary_unary(SERVICE + "Echo", *TEXTS)
        for line in LINES:
            answer, call = echo.with_call(line, metadata=[("token", "t")])
            assert answer == line
            assert ("first", "t") in call.initial_metadata()
            assert ("last", "t") in call.trailing_metadata()
        assert list(channel.unary_stream(SERVICE + "Count", *NUMBERS)(COUNTED[99])) == COUNTED[:99]
        assert channel.stream_unary(SERVICE + "Total", *NUMBERS)(iter(COUNTED)).value == 4950
        assert list(channel.stream_stream(SERVICE + "Chat", *TEXTS)(iter(LINES))) == LINES
        channel.unary_unary(SERVICE + "Note", *TEXTS)(LINES[0])
        channel.unary_unary(SERVICE + "Noted", *TEXTS)(LINES[0])

        with pytest.raises(grpc.RpcError) as refused:
            channel.unary_unary(SERVICE + "Refuse", *NUMBERS)(COUNTED[5])
        assert refused.value.code() == grpc.StatusCode.FAILED_PRECONDITION
        status = rpc_status.from_call(refused.value)
        assert status.message == "5 are missing"
        assert "/released.v1.Refusal" in status.details[0].type_url
        assert status.details[0].value.endswith(COUNTED[5].SerializeToString())


async def check_asyncio(ticket):
    async with blixard_rpc.aio.Channel(ticket) as channel:
        assert await channel.unary_unary(SERVICE + "Echo", *TEXTS)(LINES[0]) == LINES[0]
        assert (await channel.stream_unary(SERVICE + "Total", *NUMBERS)(COUNTED)).value == 4950
        assert [it async for it in channel.stream_stream(SERVICE + "Chat", *TEXTS)(LINES)] == LINES
        items = channel.unary_stream(SERVICE + "BreakOff", *NUMBERS)(COUNTED[6])
        assert await items.read() == COUNTED[1]
        with pytest.raises(grpc.RpcError) as refused:
            await items.read()
        assert refused.value.details() == "6 are missing"
        assert refused.value.trailing_metadata()["cause-bin"] == b"\x00\xff"


assert blixard_rpc.__file__.startswith(os.environ["PYTHONPATH"])
check_blocking(sys.argv[1])
asyncio.run(check_asyncio(sys.argv[1]))
