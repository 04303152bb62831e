"""Makes calls with grpcio and default settings: `python load.py METHOD ADDRESS CHANNELS CALLERS CALLS`.

Every channel has a connection of its own and CALLERS callers. Each of them makes CALLS calls, one after the other, or calls until the
standard input ends if CALLS is 0. The program prints `begun` after the first call of every caller and, at the end, how many calls had
each outcome. The streams of `Listen` stay open until the last call has ended.
"""

import asyncio
import collections
import itertools
import sys
import threading

import grpc

# The text "a" in field 1, which is both the request and the response.
TEXT = b"\n\x01a"
# Message of the status that `Refuse` returns.
LONG = "a" * 4000
# Deadline of a call in seconds. A call that hangs counts as failed.
PATIENCE = 30
# Pause of a caller after a failed call, in seconds. Without the pause one caller could report many failures of the same cause.
AFTER_FAILURE = 0.02


async def main(method, address, channels, callers, calls):
    stopped = False
    outcomes = collections.Counter()
    held = []

    def stop():
        nonlocal stopped
        stopped = True

    async def call_on(channel, begun):
        path = f"/proxied.v1.Echo/{method}"
        say, listen = channel.unary_unary(path), channel.unary_stream(path)
        for _ in range(calls) if calls else itertools.count():
            if stopped:
                break
            try:
                if method == "Listen":
                    held.append(listen(TEXT, timeout=PATIENCE))
                    answer = await held[-1].read()
                else:
                    answer = await say(TEXT, timeout=PATIENCE)
                outcome = "ok" if answer == TEXT else f"answered {answer}"
            except grpc.aio.AioRpcError as error:
                refused = method == "Refuse" and error.details() == LONG
                outcome = "ok" if refused else f"{error.code().name}: {error.details()}".replace("\n", " ")
            outcomes[outcome] += 1
            begun.set()
            if outcome != "ok":
                await asyncio.sleep(AFTER_FAILURE)

    if calls == 0:
        loop = asyncio.get_running_loop()

        def wait():
            sys.stdin.read()
            loop.call_soon_threadsafe(stop)

        threading.Thread(target=wait, daemon=True).start()
    # Channels of one process share connections unless each has a pool of its own.
    options = [("grpc.use_local_subchannel_pool", 1)]
    all_begun, all_callers = [], []
    for _ in range(channels):
        channel = grpc.aio.insecure_channel(address, options=options)
        for _ in range(callers):
            all_begun.append(asyncio.Event())
            all_callers.append(asyncio.create_task(call_on(channel, all_begun[-1])))
    for begun in all_begun:
        await begun.wait()
    print("begun", flush=True)
    await asyncio.gather(*all_callers)
    for outcome, count in sorted(outcomes.items()):
        print(count, outcome)


asyncio.run(main(*sys.argv[1:3], *map(int, sys.argv[3:])))
