"""Key files, targets and options."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import iroh
import pytest
from probe import Note, ProbeStub
from support import BLIXARD, GREET, output, serving

from blixard_rpc import Channel, KeyFileError, aio, load_or_create_key

DIGITS = "a1" * 32


@pytest.fixture
def path(tmp_path):
    return tmp_path / "client.key"


def test_a_key_of_the_command_line_identifies_the_client(connect, probe, path):
    key = output(BLIXARD, "key", "new", path)
    with serving(BLIXARD, "expose", probe.url, "--allow", key) as server:
        with connect(server.ticket, key_file=path) as channel:
            _, call = ProbeStub(channel).Unary.with_call(Note())
            assert ("peer", key) in call.trailing_metadata()
        with connect(server.ticket) as channel, pytest.raises(grpc.RpcError):
            ProbeStub(channel).Unary(Note(), wait_for_ready=True)


def test_concurrent_creators_get_one_key_that_the_command_line_reads(path):
    with ThreadPoolExecutor(8) as pool:
        keys = {str(key.public()) for key in pool.map(load_or_create_key, [path] * 8)}
    assert keys == {output(BLIXARD, "key", "show", path)}
    assert path.stat().st_mode & 0o777 == 0o600
    assert list(path.parent.iterdir()) == [path]


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig", "utf-16", "utf-16-be"])
def test_keys_as_editors_save_them(path, encoding):
    path.touch(0o600)
    path.write_bytes(f" {DIGITS.upper()}\r\n\r\n".encode(encoding))
    assert load_or_create_key(path).to_bytes().hex() == DIGITS


@pytest.mark.parametrize(
    ("text", "mode", "why"),
    [("", 0o600, "no key"), (DIGITS + "0", 0o600, "no key"), (DIGITS, 0o644, "chmod 600")],
)
def test_unusable_files_stay_unchanged_and_secret(path, text, mode, why):
    path.write_text(text)
    path.chmod(mode)
    with pytest.raises(KeyFileError, match=why) as caught:
        load_or_create_key(path)
    assert DIGITS not in str(caught.value)
    assert path.read_text() == text


def test_no_key_is_created_in_place_of_a_missing_disk(path):
    with pytest.raises(KeyFileError, match="folder does not exist"):
        load_or_create_key(path / "key")
    path.symlink_to("elsewhere")
    with pytest.raises(KeyFileError, match="links to a missing file"):
        load_or_create_key(path)


def test_a_ticket_from_a_file(connect, quickstart):
    assert connect(f"\ufeff {quickstart.upper()}\r\n").unary_unary(GREET)(b"")


def test_the_ticket_of_an_earlier_key_is_explained(connect, quickstart, path):
    addresses = iroh.EndpointTicket.from_string(quickstart).endpoint_addr().direct_addresses()
    earlier = iroh.EndpointAddr(load_or_create_key(path).public(), None, addresses)
    with pytest.raises(grpc.RpcError, match="another key"):
        connect(str(iroh.EndpointTicket.from_addr(earlier))).unary_unary(GREET)(b"")


@pytest.mark.parametrize("channel", [Channel, aio.Channel])
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"options": {"grpc.enable_retries": 0}}, "pairs"),
        ({"options": [("grpc.max_send_message_length", "1")]}, "max_send_message_length"),
        ({"options": [("grpc.service_config", "[")]}, "JSON"),
        ({"options": [("grpc.service_config", '{"methodConfig": [{}]}')]}, "blixard proxy"),
        ({"credentials": grpc.local_channel_credentials()}, "key_file"),
        ({"relay_ca": "ca.pem"}, "blixard proxy"),
        ({"relay_token_for": {"https://a": " "}}, "printable"),
        ({"relay_token_for": {"https://a": "a\nb"}}, "printable"),
        ({"relay_token": "a"}, "write relay_token_for"),
        ({"internet": True, "endpoint": object()}, "either"),
        ({"internet": "no"}, "True or False"),
        ({"relay_token_for": {"relay.example": "a"}}, "URLs"),
        ({"relay_token_for": {"https://a": "a"}, "endpoint": object()}, "RelayMap"),
    ],
)
def test_unusable_settings_are_named(quickstart, channel, arguments, text):
    with pytest.raises((TypeError, ValueError), match=text):
        channel(quickstart, **arguments)


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_settings_without_effect_are_named(connect, quickstart):
    channel = connect(quickstart, options=[("grpc.keepalive_time_ms", 1), ("own", object())])
    with pytest.warns(RuntimeWarning, match="compression"):
        assert channel.unary_unary(GREET)(b"", compression=grpc.Compression.Gzip)
    with pytest.warns(RuntimeWarning, match="primary_user_agent"):
        connect(quickstart, options=[("grpc.primary_user_agent", "a")])


def test_invalid_arguments(quickstart):
    for target in "", "localhost:50051", "é" * 32:
        with pytest.raises(ValueError, match="neither a ticket nor"):
            Channel(target)
    with pytest.raises(ValueError, match="incomplete or damaged"):
        Channel(quickstart[:40])
    with pytest.raises(TypeError, match="not NoneType"):
        Channel(None)
    for option in "connect_timeout", "ping_timeout", "max_message_bytes", "max_metadata_bytes":
        with pytest.raises(ValueError, match=option):
            Channel(quickstart, **{option: 0})
    with pytest.raises(TypeError, match="unknown option 'keyfile'"):
        Channel(quickstart, keyfile="a")
