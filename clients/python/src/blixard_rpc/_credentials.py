"""grpcio's call credentials, whose plugins add metadata to a call."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import grpc

from ._call import CallState
from ._threads import spawn
from ._wire.metadata import Metadata, validate
from ._wire.status import Status


def plugins_of(credentials: grpc.CallCredentials | None) -> list[grpc.AuthMetadataPlugin]:
    """Returns the plugins within credentials, for which grpcio has no public accessor."""
    if credentials is None:
        return []
    if not isinstance(credentials, grpc.CallCredentials):
        raise TypeError(
            "credentials must be grpc.CallCredentials; iroh identifies peers by their keys "
            "instead of certificates, see key_file"
        )
    try:
        return _unwrap(vars(credentials)["_credentials"])
    except (AttributeError, KeyError):
        raise ValueError("these credentials have no plugin: pass the token as metadata") from None


def authorize(call: CallState, plugins: Sequence[grpc.AuthMetadataPlugin], url: str) -> None:
    """Holds a call back until each plugin has answered. The call's deadline applies meanwhile."""
    call.authorized = not plugins
    if call.authorized or call.done():
        call.connection_monitor.notify()
    else:
        spawn(_Answer(call, plugins[1:], url).request_from, plugins[0])


@dataclass
class _Context(grpc.AuthMetadataContext):
    service_url: str
    method_name: str


class _Answer(grpc.AuthMetadataPluginCallback):
    def __init__(self, call: CallState, rest: Sequence[grpc.AuthMetadataPlugin], url: str) -> None:
        self._call, self._rest, self._url = call, rest, url
        self._answered = False

    def request_from(self, plugin: grpc.AuthMetadataPlugin) -> None:
        try:
            plugin(_Context(*self._url.rsplit("/", 1)), self)
        except BaseException as error:
            self._fail(error)

    def __call__(self, metadata: Metadata | None, error: Exception | None) -> None:
        if self._answered:
            raise RuntimeError("the plugin of the credentials has already answered")
        self._answered = True
        if error is not None:
            self._fail(error)
            return
        try:
            self._call.metadata += validate(metadata or ())
        except (TypeError, ValueError) as mistake:
            self._fail(mistake)
        authorize(self._call, self._rest, self._url)

    def _fail(self, error: BaseException) -> None:
        why = f"the plugin of the credentials has failed: {error!r}"
        self._call.finish(Status(grpc.StatusCode.UNAVAILABLE, why))


def _unwrap(credentials: Any) -> list[grpc.AuthMetadataPlugin]:
    if parts := getattr(credentials, "_call_credentialses", None):
        return [plugin for part in parts for plugin in _unwrap(part)]
    return [credentials._metadata_plugin._metadata_plugin]
