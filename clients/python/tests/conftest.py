"""Servers and channels for the tests."""

import asyncio
import contextlib
import inspect
import logging
import os
import queue
import threading
from functools import partial
from types import SimpleNamespace

import grpc
import pytest
from fake import FakeServer
from probe import Probe, ProbeStub
from support import BLIXARD, PATIENCE, QUICKSTART, serving

import blixard_rpc


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Runs each `async` test in an event loop of its own."""
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    asyncio.run(test(*(pyfuncitem.funcargs[it] for it in inspect.signature(test).parameters)))
    return True


@pytest.fixture(scope="session", autouse=True)
def without_user_settings(tmp_path_factory):
    os.environ["XDG_CONFIG_HOME"] = str(tmp_path_factory.mktemp("config"))
    for name in [it for it in os.environ if it.lower().endswith("_proxy")]:
        del os.environ[name]


@pytest.fixture(autouse=True)
def without_logged_errors(caplog):
    yield
    errors = [it for it in caplog.get_records("call") if it.levelno >= logging.ERROR]
    # grpcio's own channel logs the events that it still has for the loop of an earlier test.
    errors = [it for it in errors if "PollerCompletionQueue" not in it.getMessage()]
    assert not [it for it in errors if it.name in ("asyncio", "blixard_rpc")]


@pytest.fixture(scope="session")
def probe():
    probe = Probe()
    yield probe
    probe.server.stop(None).wait()


@pytest.fixture
def hanging(probe):
    """Returns a function that waits for a hanging handler, and returns the event of its end."""
    probe.hanging = queue.Queue()
    return lambda: probe.hanging.get(timeout=PATIENCE)


@pytest.fixture(scope="session")
def ticket(probe):
    flags = "--bind", "127.0.0.1:0", "--allow-everyone"
    with serving(BLIXARD, "expose", probe.url, *flags) as server:
        yield server.ticket


@pytest.fixture(scope="session")
def quickstart():
    with serving(QUICKSTART, "serve") as server:
        yield server.ticket


@pytest.fixture
def connect():
    with contextlib.ExitStack() as stack:
        yield lambda ticket, **options: stack.enter_context(
            blixard_rpc.Channel(ticket, **{"connect_timeout": PATIENCE} | options)
        )


@pytest.fixture(params=["grpcio", "blixard_rpc"])
def library(request, probe, ticket):
    """Opens channels to the probe with each library, so that grpcio confirms a test's claims."""
    if request.param == "grpcio":
        target = f"127.0.0.1:{probe.secure_port}", grpc.local_channel_credentials()
        blocking, aio = (partial(it.secure_channel, *target) for it in (grpc, grpc.aio))
    else:
        modules = blixard_rpc, blixard_rpc.aio
        blocking, aio = (partial(it.Channel, ticket, connect_timeout=PATIENCE) for it in modules)
    return SimpleNamespace(blocking=blocking, aio=aio)


@pytest.fixture
def stub(connect, ticket):
    return ProbeStub(connect(ticket))


@pytest.fixture(scope="session")
def in_background():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return lambda work: asyncio.run_coroutine_threadsafe(work, loop).result(PATIENCE)


@pytest.fixture
def fake(in_background):
    server = FakeServer()
    in_background(server.start())
    yield server
    in_background(server.close())
