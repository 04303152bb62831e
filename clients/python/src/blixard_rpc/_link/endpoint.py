"""The endpoints of iroh from which channels dial, and their relays."""

import asyncio
import contextlib

import iroh

from .._settings.options import Settings
from .._settings.tokens import Relay
from .._wire.status import Unavailable
from .names import resolvable
from .quic import ALPN, Quic, acquire, guarded

# iroh would wait 3 s for each server that has not answered.
_CLOSE_SECONDS = 1.0
_ADDRESS_DISCOVERY_PORT = 7842


class Endpoint:
    """A channel's use of an endpoint, from the first `connect` until `close`.

    Channels with the same key share an endpoint, because a relay delivers the packets for a key
    only to the endpoint that connected last.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        relays = [settings.tokens.assign(url) for url in settings.target.relays]
        public = iroh.RelayMode.default_mode().relay_map().urls()
        self._own_relays = [it for it in relays if it.url not in public]
        if self._own_relays != relays and not settings.internet:
            # A server may choose another public relay after a restart.
            relays = self._own_relays + [Relay(url, None) for url in public]
        self._relays = relays
        self._urls = settings.target.relays if settings.endpoint else [it.url for it in relays]
        # The lookup of n0 cannot be added later, so its users have an endpoint of their own.
        self._identity = (settings.key or iroh.SecretKey.generate()).to_bytes(), settings.internet

    async def connect(self) -> Quic:
        settings, target, usable = self._settings, self._settings.target, self._urls
        if usable and not (settings.endpoint or settings.internet):
            usable = await resolvable(usable, is_optional=bool(target.addresses))
            if not (usable or target.addresses):
                raise Unavailable(f"the name of the relay {self._urls[0]} has no address")
        endpoint = settings.endpoint or await self._join(usable)
        urls: list[str | None] = [*usable] or [None]
        # An address holds one relay. The endpoint remembers those of abandoned attempts, and sends
        # the handshake on all paths that it knows.
        for url in urls[1:]:
            await acquire(endpoint.connect_pending(iroh.EndpointAddr(target.key, url, []), ALPN))
        address = iroh.EndpointAddr(target.key, urls[0], target.addresses)
        return Quic(await acquire(endpoint.connect(address, ALPN)))

    def relay_advice(self) -> str:
        """Returns the end of an error message if no relay works. iroh does not report the cause."""
        shared = _shared.get(self._identity)
        if not self._urls or shared is None or shared.home_relay() in self._urls:
            return ""
        causes = [_causes(it) for it in self._own_relays]
        return "; ".join(["", "no relay is known to work", *causes, _PACKAGE_LIMITS])

    async def close(self) -> None:
        if (shared := _shared.get(self._identity)) and self in shared.users:
            shared.users.remove(self)
            if not shared.users:
                await _shared.pop(self._identity).close()

    async def _join(self, urls: list[str]) -> iroh.Endpoint:
        shared = _shared.setdefault(self._identity, _Shared(*self._identity))
        shared.users.add(self)
        return await shared.open([it for it in self._relays if it.url in urls])


class _Shared:
    def __init__(self, key: bytes, uses_n0: bool) -> None:
        self.users: set[Endpoint] = set()
        self._key, self._uses_n0 = key, uses_n0
        self._lock = asyncio.Lock()
        self._endpoint: iroh.Endpoint | None = None
        self._tokens: dict[str, str | None] = {}

    async def open(self, relays: list[Relay]) -> iroh.Endpoint:
        async with self._lock:
            if self._endpoint is None:
                self._endpoint = await acquire(iroh.Endpoint.bind(self._options()))
                self._online = asyncio.create_task(guarded(self._endpoint.online()))
            for it in relays:
                if it.url not in self._tokens or it.token not in (None, self._tokens[it.url]):
                    config = iroh.RelayConfig(
                        url=it.url, quic_port=_ADDRESS_DISCOVERY_PORT, auth_token=it.token
                    )
                    await guarded(self._endpoint.insert_relay(config))
                    self._tokens[it.url] = it.token
            return self._endpoint

    def home_relay(self) -> str | None:
        return self._endpoint.addr().relay_url() if self._endpoint and self._online.done() else None

    async def close(self) -> None:
        if self._endpoint:
            self._online.cancel()
            await asyncio.wait([self._online])
            with contextlib.suppress(TimeoutError, Unavailable):
                async with asyncio.timeout(_CLOSE_SECONDS):
                    await guarded(self._endpoint.close())
            self._endpoint = None

    def _options(self) -> iroh.EndpointOptions:
        if self._uses_n0:
            return iroh.EndpointOptions(preset=iroh.preset_n0(), secret_key=self._key)
        # Unlike disabled relays, an empty map can grow.
        relays = iroh.RelayMode.custom(iroh.RelayMap.empty())
        return iroh.EndpointOptions(
            preset=iroh.preset_minimal(), secret_key=self._key, relay_mode=relays
        )


def _causes(relay: Relay) -> str:
    admission = "refuse the token" if relay.token else "need a token in relay_token_for"
    return f"the relay {relay.url} may be unreachable or {admission}"


_PACKAGE_LIMITS = (
    "the `iroh` package cannot trust the certificate of a private authority or use an HTTP proxy, "
    "but `blixard proxy` can"
)
_shared: dict[tuple[bytes, bool], _Shared] = {}
